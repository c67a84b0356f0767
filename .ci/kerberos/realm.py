"""A realm of MIT Kerberos on loopback, and the settings of brokers in it. Nothing is looked up in DNS."""

import dataclasses
import pathlib
import secrets
import subprocess
import tempfile
from collections.abc import Sequence
from typing import Self

from harness import driver
from harness.continuous.libraries import GSSAPI, LIBRARIES, with_mechanism
from harness.ports import HOST, free_port, is_free
from harness.process import Process, clean_environment
from harness.report import DEADLINE, until

REALM, SERVICE = "SHOP.TEST", "kafka/localhost"
AES = ["aes256-cts-hmac-sha1-96", "aes128-cts-hmac-sha1-96", "aes128-cts-hmac-sha256-128", "aes256-cts-hmac-sha384-192"]
WEAK = ["rc4-hmac", "des3-cbc-sha1"]
CLIENTS = {library.name: library for library in with_mechanism(GSSAPI)} | {
    "kcat": dataclasses.replace(LIBRARIES["kcat"], settings={"one.run": "true"}),
    "sarama-v0": dataclasses.replace(LIBRARIES["sarama"], name="sarama-v0", settings={"sasl.handshake.version": 0}),
}


def shifted_clock(offset: str) -> dict[str, str]:
    """The variables that shift a program's clock, for example by "-2d"."""
    return {"LD_PRELOAD": str(next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))), "FAKETIME": offset}


class Realm(Process):
    """The KDC, with its database and the keytabs of its principals."""

    def __init__(self, scratch: pathlib.Path) -> None:
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="kdc-", dir=scratch))
        super().__init__("the KDC", self.home / "kdc.log")
        self.mit, self.port = driver.install("kerberos") / "usr", free_port()
        self.libraries = next(self.mit.glob("lib/*-linux-*"))
        self.clock: dict[str, str] = {}
        self.config = self.home / "krb5.conf"
        types = " ".join(AES + WEAK)
        self.config.write_text(f"""[libdefaults]
 default_realm = {REALM}
 dns_lookup_kdc = false
 dns_lookup_realm = false
 dns_uri_lookup = false
 dns_canonicalize_hostname = false
 rdns = false
 qualify_shortname = ""
 udp_preference_limit = 1
 kdc_timesync = 0
 permitted_enctypes = {types}
 default_tgs_enctypes = {types}
[realms]
 {REALM} = {{
  kdc = {HOST}:{self.port}
 }}
[domain_realm]
 localhost = {REALM}
""")
        (self.home / "kdc.conf").write_text(f"""[libdefaults]
 allow_rc4 = true
 allow_des3 = true
[kdcdefaults]
 kdc_listen = {HOST}:{self.port}
 kdc_tcp_listen = {HOST}:{self.port}
[realms]
 {REALM} = {{
  database_name = {self.home}/principals
  key_stash_file = {self.home}/stash
 }}
[dbmodules]
 db_module_dir = {self.libraries}/krb5/plugins/kdb
[logging]
 default = STDERR
""")
        self.run("sbin/kdb5_util", "create", "-s", "-P", secrets.token_hex(16))

    def command(self) -> Sequence[str]:
        return [str(self.mit / "sbin/krb5kdc"), "-n"]

    def environment(self) -> dict[str, str]:
        return clean_environment({"KRB5_CONFIG": str(self.config), "KRB5_KDC_PROFILE": str(self.home / "kdc.conf"), "KRB5CCNAME": "MEMORY:",
                                  "LD_LIBRARY_PATH": str(self.libraries), "SASL_PATH": str(self.libraries / "sasl2"), **self.clock})

    def start(self) -> Self:
        super().start()
        until(DEADLINE, "the KDC listens", lambda: not self.alive() or not is_free(self.port))
        self.assert_alive()
        return self

    def run(self, program: str, *arguments: object) -> None:
        done = subprocess.run([self.mit / program, *map(str, arguments)], env=self.environment(), capture_output=True, text=True, timeout=DEADLINE, check=False)
        assert done.returncode == 0, f"{program}: {done.stdout}{done.stderr}"

    def admin(self, *arguments: object) -> None:
        self.run("sbin/kadmin.local", "-p", "admin", *arguments)

    def keytab(self, principal: str) -> pathlib.Path:
        return self.home / f"{principal.replace('/', '_')}.keytab"

    def add(self, principal: str, encryption: str = AES[0], keytab: pathlib.Path | None = None) -> pathlib.Path:
        """Creates a principal whose tickets and session keys have this encryption type, and returns its keytab."""
        self.admin("add_principal", "-nokey", principal)
        self.admin("set_string", principal, "session_enctypes", encryption)
        return self.new_key(principal, encryption, keytab)

    def new_key(self, principal: str, encryption: str = AES[0], keytab: pathlib.Path | None = None) -> pathlib.Path:
        keytab = keytab or self.keytab(principal)
        self.admin("ktadd", "-k", keytab, "-e", f"{encryption}:normal", principal)
        return keytab

    def kinit(self, principal: str) -> dict[str, str]:
        """The environment of a client with a new ticket cache."""
        cache = f"FILE:{self.home}/cache-{secrets.token_hex(6)}"
        self.run("bin/kinit", "-c", cache, "-k", "-t", self.keytab(principal), principal)
        return self.environment() | {"KRB5CCNAME": cache}

    def login(self, principal: str, service: str = "kafka") -> dict[str, str]:
        """A client's settings. It also needs the environment of `kinit`."""
        return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "GSSAPI", "sasl.kerberos.service.name": service, "broker.address.family": "v4",
                "sasl.kerberos.principal": f"{principal}@{REALM}", "sasl.kerberos.keytab": str(self.keytab(principal)), "sasl.kerberos.kinit.cmd": "true"}

    def kcat(self, principal: str, bootstrap: str, *arguments: str, lines: str = "") -> str:
        command = ["kcat", "-b", bootstrap, *(f"-X{name}={value}" for name, value in self.login(principal).items()), *arguments]
        done = subprocess.run(command, env=self.kinit(principal), input=lines, capture_output=True, text=True, timeout=2 * DEADLINE, check=False)
        assert done.returncode == 0, done.stderr[-3000:]
        return done.stdout

    def jaas(self, principal: str) -> str:
        return (f'com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab="{self.keytab(principal)}" '
                f'principal="{principal}@{REALM}";')

    @property
    def jvm_option(self) -> str:
        return f"-Djava.security.krb5.conf={self.config}"

    def broker_properties(self, plain_port: int, sasl_port: int, controller_port: int | None = None) -> dict[str, object]:
        """For both Kafka and logd. The plaintext listener is for the test's own requests."""
        listeners = f"PLAINTEXT://{HOST}:{plain_port}" + (f",CONTROLLER://{HOST}:{controller_port}" if controller_port else "")
        return {
            "listeners": f"{listeners},SASL://{HOST}:{sasl_port}", "advertised.listeners": f"{listeners},SASL://localhost:{sasl_port}",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT",
            "sasl.kerberos.service.name": "kafka", "listener.name.sasl.gssapi.sasl.jaas.config": self.jaas(SERVICE),
        }
