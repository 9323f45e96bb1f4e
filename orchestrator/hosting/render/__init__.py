"""Generates files that run the nodes on several hosts: for systemd, Kubernetes and compose."""
