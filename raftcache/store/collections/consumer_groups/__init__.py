"""The consumer groups of streams; part of command version 9."""
