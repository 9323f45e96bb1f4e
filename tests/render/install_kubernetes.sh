#!/bin/sh
# Installs the control plane of Kubernetes from conda-forge into .venv/kubernetes.
set -eu
cd "$(dirname "$0")/../.."
bin/test --help >/dev/null  # creates .venv
if [ ! -x .venv/kubernetes/bin/kubectl ]; then
    micromamba create --quiet --yes --prefix "$PWD/.venv/kubernetes" --channel conda-forge \
        kubernetes-server=1.34 kubernetes-client=1.34 etcd
fi
