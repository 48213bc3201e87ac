"""Translates the CLI's variables for servers, TLS and login into kazoo's options. Errors never quote a credential."""

import importlib.util
import os
import socket
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from ._errors import InvalidSettings

OWN_TLS_OPTIONS = {"use_ssl", "ca", "certfile", "keyfile", "keyfile_password", "verify_certs", "check_hostname"}


def _variable(name: str) -> str:
    return os.environ.get(f"QUORATE_{name}", "")


def default_servers() -> str:
    if _variable("CONTEXT") and not _variable("SERVER"):
        raise InvalidSettings("cannot use QUORATE_CONTEXT, because only the CLI reads contexts: set QUORATE_SERVER")
    return _variable("SERVER") or "127.0.0.1:2181"


@dataclass(frozen=True)
class Tls:
    """kazoo's own TLS would also trust the system's CAs, and cannot verify another name than the host's."""

    ca: str
    cert: str
    key: str
    server_name: str

    @classmethod
    def from_variables(cls, options: dict[str, Any]) -> Self | None:
        tls = cls(_variable("CA"), _variable("CERT"), _variable("KEY"), _variable("SERVER_NAME"))
        if not tls.ca:
            if name := next(filter(_variable, ("CERT", "KEY", "SERVER_NAME")), None):
                raise InvalidSettings(f"QUORATE_{name} requires TLS: also set QUORATE_CA to the CA certificate")
            return None
        if tls.key and not tls.cert:
            raise InvalidSettings("QUORATE_KEY requires a certificate: also set QUORATE_CERT")
        if conflicts := sorted(options.keys() & OWN_TLS_OPTIONS):
            raise InvalidSettings(f"QUORATE_CA conflicts with the option {conflicts[0]}: omit one of them")
        try:
            tls._context()
        except OSError as error:
            raise InvalidSettings(f"{error.strerror}: use PEM files, as `quorate certs init` makes them") from error
        return tls

    def __str__(self) -> str:
        return ", ".join(f"QUORATE_{name.upper()}={value}" for name, value in vars(self).items() if value)

    def dial(
        self, handler: Any, address: object, timeout: float | None = None, hostname: str = "", **_: object
    ) -> socket.socket:
        """Replaces a handler's `create_connection`. It reads the files again, so that they can be renewed."""
        context = self._context()
        with handler.create_connection(address=address, timeout=timeout) as link:
            return context.wrap_socket(link, server_hostname=self.server_name or hostname or link.getpeername()[0])

    def _context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.hostname_checks_common_name = False
        files = f"QUORATE_CA={self.ca}"
        try:
            context.load_verify_locations(self.ca)
            if self.cert:
                files = f"QUORATE_CERT={self.cert} with the key in {self.key or 'that file'}"
                # Without a password, OpenSSL would prompt for that of an encrypted key.
                context.load_cert_chain(self.cert, self.key or None, password="")
        except OSError as error:
            raise OSError(error.errno, f"cannot load {files}: {error.strerror}") from error
        return context


def with_login(options: dict[str, Any]) -> dict[str, Any]:
    """Returns `options` with the credentials of QUORATE_AUTH."""
    options = dict(options)
    for line in _credentials(_variable("AUTH")):
        scheme, _, proof = line.partition(":")
        scheme, (user, has_password, password) = scheme.strip(), proof.partition(":")
        if scheme in ("kerberos", "scram"):
            advice = "use sasl:user:password, or unset it and pass kazoo's sasl_options"
            raise InvalidSettings(f"QUORATE_AUTH: this library does not support the scheme {scheme}: {advice}")
        if scheme == "sasl" and has_password:
            if options.get("sasl_options"):
                raise InvalidSettings("QUORATE_AUTH: a connection can have only one SASL login: remove the others")
            options["sasl_options"] = {"mechanism": "DIGEST-MD5", "username": user, "password": password}
        elif not proof or scheme == "sasl" or (has_password and scheme not in ("digest", "x509", "ip", "etcd")):
            raise InvalidSettings("QUORATE_AUTH is not valid: use digest:user:password, sasl:user:password or @FILE")
        elif scheme != "etcd":  # That login is for the other port.
            options["auth_data"] = [*(options.get("auth_data") or ()), (scheme, proof)]
    if options.get("sasl_options") and not importlib.util.find_spec("puresasl"):
        raise InvalidSettings("cannot log in with SASL, because kazoo needs the package pure-sasl: install it")
    return options


def _credentials(value: str) -> list[str]:
    if not value.lstrip().startswith("@"):
        return [value.lstrip().rstrip("\r\n")] if value else []
    path = Path(value.strip()[1:]).expanduser()
    try:
        text = path.read_text("utf-8-sig")
    except (OSError, UnicodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not UTF-8"
        raise InvalidSettings(f"QUORATE_AUTH: cannot read {path}: {reason}") from None
    if "LoginModule" in text:
        raise InvalidSettings(f"QUORATE_AUTH: {path} is a JAAS file: use a file with the line sasl:user:password")
    lines = [it for it in map(str.lstrip, text.split("\n")) if it and not it.startswith("#")]
    # Trailing whitespace is part of a password, unless it follows the closing quote.
    lines = [it.rstrip()[1:-1] if it[0] == it.rstrip()[-1] == '"' else it for it in lines]
    if all(it.startswith("etcd:") for it in lines):
        raise InvalidSettings(f"QUORATE_AUTH: {path} contains no credentials: add a line such as digest:user:password")
    return lines
