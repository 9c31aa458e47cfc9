"""The parts of cluster/maintainers/release."""
