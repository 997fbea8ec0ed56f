"""A certificate authority for tests of TLS between peers."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import trustme


class Authority:
    """A test certificate authority that issues certificates as PEM files in a folder.

    Its own certificate is `ca.crt`.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._authority = trustme.CA()
        folder.mkdir(parents=True, exist_ok=True)
        self._authority.cert_pem.write_to_path(self.path("ca.crt"))

    def path(self, name: str) -> str:
        return str(self.folder / name)

    def issue(self, name: str = "tls", days: float = 20) -> tuple[str, str]:
        """Writes, or atomically replaces, a certificate that expires in `days`, and has a lifetime of 30 days.

        Returns the paths of certificate and key.
        """
        end = datetime.now(UTC) + timedelta(days=days)
        issued = self._authority.issue_cert("gossipcar", not_before=end - timedelta(days=30), not_after=end)
        paths = self.path(f"{name}.crt"), self.path(f"{name}.key")
        for path, pem in zip(paths, (issued.cert_chain_pems[0], issued.private_key_pem), strict=True):
            new = Path(path + ".new")
            new.write_bytes(pem.bytes())
            new.replace(path)
        return paths

    def flags(self, name: str = "tls") -> list[str]:
        """Returns the flags that make a node use the certificate `name` and this authority for peer TLS."""
        cert, key, authority = self.path(f"{name}.crt"), self.path(f"{name}.key"), self.path("ca.crt")
        return [f"--peer-tls-cert={cert}", f"--peer-tls-key={key}", f"--peer-tls-ca={authority}"]
