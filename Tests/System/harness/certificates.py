"""Certificates that do not come from Tidings."""

import subprocess


def write_self_signed(certificate, key, days=2, user=None):
    """Writes a certificate for localhost and its key. The files belong to `user`."""
    options = "-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost".split()
    options += ["-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1", "-days", str(days)]
    subprocess.run(
        ["openssl", "req", *options, "-keyout", key, "-out", certificate], user=user, check=True, capture_output=True
    )
