"""The parts of cluster/release."""
