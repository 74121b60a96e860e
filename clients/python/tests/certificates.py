"""Certificates for the broker and the client of a test."""

from pathlib import Path

import trustme


def mutual_tls(tmp_path: Path) -> tuple[str, Path, list[str]]:
    """Return an authority, a certificate with its key, and the flags of a broker with both."""
    authority = trustme.CA()
    ca, both = str(tmp_path / "ca"), tmp_path / "both"
    authority.cert_pem.write_to_path(ca)
    authority.issue_cert("broker.test").private_key_and_cert_chain_pem.write_to_path(both)
    both.chmod(0o600)
    flags = ["--tls-cert-file", str(both), "--tls-key-file", str(both), "--tls-client-ca-file", ca]
    return ca, both, flags
