"""Shared by the conformance tests: clients that can send anything, and accept only valid responses."""
