"""Certificates and keystores from real openssl and keytool recipes, with Java, librdkafka and logctl as clients.

What logd refuses must name a command; the command is taken from the message and run, and its output must be accepted.
"""

import os
import pathlib
import re
import socket
import subprocess
import tempfile
from collections.abc import Callable

from harness import broker as brokers
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until

PASSWORD = "s3cret-phrase"
HOSTS = "subjectAltName=DNS:localhost,IP:127.0.0.1,URI:logd://broker/{name}"
STORE = f"-storepass {PASSWORD} -noprompt -J-XX:TieredStopAtLevel=1"
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"
P256 = "ec -pkeyopt ec_paramgen_curve:P-256"
CLEAN_ENVIRONMENT = {k: v for k, v in os.environ.items() if not k.startswith(("LOGD_", "LOGCTL_"))}


class TlsBroker(brokers.Logd):
    def answers(self):
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.port)) == 0


class Case:
    """A directory with certificates, and the brokers that use them."""

    def __init__(self, options):
        self.options, self.brokers = options, []
        self.home = pathlib.Path(tempfile.mkdtemp(dir=options.scratch))
        (self.home / "password").write_text(f"\ufeff{PASSWORD}\r\n", encoding="utf-8")

    def run(self, command, typed=""):
        # Without a terminal, openssl and keytool read passwords from stdin.
        return subprocess.run(command, shell=isinstance(command, str), cwd=self.home, input=typed, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, timeout=DEADLINE, start_new_session=True, env=CLEAN_ENVIRONMENT)

    def sh(self, command, typed=""):
        done = self.run(command, typed)
        assert done.returncode == 0, f"{command}: {done.stdout[-500:]}"

    def authority(self, key=P256, sign=""):
        self.sh(f"openssl req -x509 -newkey {key} {sign} -days 90 -nodes -subj /CN=ca -keyout ca.key -out ca.crt")

    def sign(self, name, options="", extensions=HOSTS):
        (self.home / "extensions").write_text(extensions.format(name=name))
        extfile = "-extfile extensions" if extensions else ""
        self.sh(f"openssl x509 -req -in {name}.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 90 {extfile} {options} -out {name}.crt")

    def issue(self, name, key=P256, sign="", extensions=HOSTS, export=""):
        """Makes NAME.key, NAME.crt and NAME.p12."""
        self.sh(f"openssl req -newkey {key} -nodes -subj /CN={name} -keyout {name}.key -out {name}.csr")
        self.sign(name, sign, extensions)
        self.export(name, f"-certfile ca.crt {export}")

    def export(self, name, options=""):
        self.sh(f"openssl pkcs12 -export -in {name}.crt -inkey {name}.key {options} -passout pass:{PASSWORD} -out {name}.p12")

    def settings(self, **files):
        files = {"key_password_file": "password", **files}
        settings = {f"LOGD_TLS__{name.upper()}": str(self.home / file) for name, file in files.items()}
        if "ca_file" in files:
            settings |= {"LOGD_TLS__CLIENT_CERTIFICATES": "required", "LOGD_AUTH__SUPER_USERS": "User:CN=ann"}
        return settings

    def start(self, *keystores, **files):
        """Starts one broker for each keystore, as a cluster."""
        seeds = [free_port() for _ in keystores]
        for keystore, rpc in zip(keystores, seeds, strict=True):
            broker = TlsBroker(self.options.logd, self.home, settings=self.settings(cert_file=keystore, **files), rpc=rpc,
                               seeds=seeds if len(seeds) > 1 else ())
            broker.settings["LOGD_KAFKA__ADVERTISE"] = f"localhost:{broker.port}"
            self.brokers.append(broker.start(wait=False))
        for broker in self.brokers:
            broker.wait_ready()

    def stop(self):
        for broker in self.brokers:
            broker.kill()

    def config_check(self, **files):
        done = self.run(["env", *(f"{k}={v}" for k, v in self.settings(**files).items()), self.options.logd, "config", "check"])
        assert PASSWORD not in done.stdout, "the password is printed"
        return done

    def accepts(self, **files):
        done = self.config_check(**files)
        assert done.returncode == 0 and "not checked" not in done.stdout, done.stdout

    def refuses(self, cause, **files):
        done = self.config_check(**files)
        assert done.returncode != 0 and cause in done.stdout, done.stdout
        return done.stdout[done.stdout.index(cause):]

    def follow(self, message, typed="", **placeholders):
        """Runs the first command that a message suggests."""
        command = re.search(r"`((?:echo|openssl|keytool) [^`]+)`", message).group(1)
        for placeholder, value in placeholders.items():
            command = re.sub(rf"\b{placeholder}\b", value, command)
        self.sh(command, typed)

    def logged(self, cause):
        log = until(DEADLINE, f"the log says {cause!r}", lambda: cause in (text := self.brokers[-1].log_text()) and text)
        return log[log.index(cause):]

    @property
    def bootstrap(self):
        return f"localhost:{self.brokers[-1].port}"

    def java(self, keystore=None, truststore="ca.crt"):
        lines = ["security.protocol=SSL", f"ssl.truststore.location={truststore}"]
        lines += ["ssl.truststore.type=PEM" if truststore.endswith(".crt") else f"ssl.truststore.password={PASSWORD}"]
        lines += [f"ssl.keystore.location={keystore}", f"ssl.keystore.password={PASSWORD}"] if keystore else []
        (self.home / "client.properties").write_text("\n".join(lines))
        self.sh(["java", "-XX:TieredStopAtLevel=1", "-cp", f"{self.options.tools}/java/*", "org.apache.kafka.tools.ClusterTool", "cluster-id",
                 "--bootstrap-server", self.bootstrap, "--config", "client.properties"])

    def kcat(self, keystore=None, ca="ca.crt"):
        settings = ["security.protocol=ssl", f"ssl.ca.location={ca}", "ssl.endpoint.identification.algorithm=https", "broker.address.family=v4"]
        settings += [f"ssl.keystore.location={keystore}", f"ssl.keystore.password={PASSWORD}"] if keystore else []
        self.sh(["kcat", "-L", "-m", "60", "-b", self.bootstrap, *(word for setting in settings for word in ("-X", setting))])

    def logctl(self, keystore, *words, truststore="ca.crt"):
        logctl = str(pathlib.Path(self.options.logd).with_name("logctl"))
        return [logctl, "--brokers", self.bootstrap, "--tls", truststore, "--ca-password-file", "password", "--keystore", keystore,
                "--key-password-file", "password", *(words or ("topic", "list"))]

    def all_clients(self, keystore):
        self.sh(self.logctl(keystore))
        self.kcat(keystore)
        self.java(keystore)


def algorithms(key, sign):
    def test(case):
        case.authority(key, sign)
        case.issue("broker", key, sign)
        case.issue("ann", key, sign)
        case.start("broker.p12", ca_file="ca.crt")
        case.all_clients("ann.p12")
    return test


def restricted_pss_authority(case):
    restrictions = "-pkeyopt rsa_pss_keygen_md:sha384 -pkeyopt rsa_pss_keygen_mgf1_md:sha384 -pkeyopt rsa_pss_keygen_saltlen:48"
    case.authority(f"rsa-pss {restrictions}", "-sha384")
    case.issue("broker", f"rsa-pss {restrictions}", "-sha384")
    case.issue("ann", sign="-sha384")
    case.start("broker.p12", ca_file="ca.crt")
    case.kcat("ann.p12")
    case.logged("restricted to one hash")
    settings = case.settings(cert_file="broker.p12", ca_file="ca.crt")
    with_peers = case.run(["env", *(f"{k}={v}" for k, v in settings.items()), case.options.logd,
                           "--seed", "127.0.0.1:1,127.0.0.1:2", "config", "check"])
    assert with_peers.returncode != 0 and "restricted to one hash" in with_peers.stdout, with_peers.stdout


def cluster_on_p521(case):
    p521 = "ec -pkeyopt ec_paramgen_curve:P-521"
    case.authority(p521, "-sha512")
    for name in ("one", "two", "three", "ann"):
        case.issue(name, p521, "-sha512")
    case.sh(f"openssl pkcs12 -export -nokeys -in ca.crt -passout pass:{PASSWORD} -out trust.p12")
    case.start("one.p12", "two.p12", "three.p12", ca_file="trust.p12", ca_password_file="password")
    check = case.logctl("ann.p12", "security", "check", truststore="trust.p12")
    create = case.logctl("ann.p12", "topic", "create", "orders", "--replicas", "3")
    until(DEADLINE, "a topic gets three replicas", lambda: case.run(create).returncode == 0, pause=1)
    case.sh(check)


def keytool_with_an_openssl_ca(case):
    case.authority("rsa:2048")
    for name, algorithm in (("broker", "RSA"), ("ann", "EC")):
        store = f"-keystore {name}.jks {STORE}"
        case.sh(f"keytool -genkeypair -keyalg {algorithm} -alias own -dname CN={name} {store}")
        case.sh(f"keytool -certreq -alias own -file {name}.csr {store}")
        case.sign(name)
        case.sh(f"keytool -importcert -alias CARoot -file ca.crt {store} && keytool -importcert -alias own -file {name}.crt {store}")
    case.start("broker.jks", ca_file="broker.jks", ca_password_file="password")
    case.all_clients("ann.jks")


def keytool_self_signed(case):
    for name, algorithm in (("localhost", "RSASSA-PSS"), ("ann", "RSA")):
        store = f"-alias {name} -keystore {name}.jks {STORE}"
        case.sh(f"keytool -genkeypair -keyalg {algorithm} -dname CN={name} {store} && keytool -exportcert -rfc -file {name}.crt {store}")
        case.sh(f"keytool -importcert -alias {name} -file {name}.crt -keystore trust.jks {STORE}")
    case.start("localhost.jks", ca_file="trust.jks", ca_password_file="password")
    case.logged("has no host among its subject alternative names")
    case.java("ann.jks", truststore="trust.jks")
    case.kcat("ann.jks", ca="localhost.crt")


def broker_with_version_1(case):
    case.authority()
    case.issue("localhost", extensions="")
    case.issue("ann")
    case.start("localhost.p12")
    case.java()
    case.kcat()
    # OpenSSL 3.2 and later make version 3 even without extensions.
    if "Version: 1 " in case.run("openssl x509 -in localhost.crt -text").stdout:
        case.follow(case.run(case.logctl("ann.p12")).stdout, FILE="localhost.crt", KEY="localhost.key", NAME="localhost")
        case.start("localhost.crt.new", key_file="localhost.key")
        case.sh(case.logctl("ann.p12"))


def self_signed_ca_certificates(case):
    for name in ("localhost", "ann"):
        case.sh(f"openssl req -x509 -newkey {P256} -nodes -subj /CN={name} -addext subjectAltName=DNS:{name} -keyout {name}.key -out {name}.crt")
        case.export(name)
    case.start("localhost.p12")
    case.java(truststore="localhost.crt")
    case.kcat(ca="localhost.crt")
    message = case.run(case.logctl("ann.p12", truststore="localhost.crt")).stdout
    for name in ("localhost", "ann"):
        case.follow(message, FILE=f"{name}.crt", KEY=f"{name}.key")
        case.sh(f"mv {name}.crt.new {name}.crt")
        case.export(name)
    case.start("localhost.p12", ca_file="ann.crt")
    case.sh(case.logctl("ann.p12", truststore="localhost.crt"))


def refused_client(cause, **how):
    def test(case):
        case.authority("rsa:2048")
        case.issue("broker")
        case.issue("ann", **how)
        if how.get("extensions") == "" and "Version: 1 " not in case.run("openssl x509 -in ann.crt -text").stdout:
            print("this openssl makes no version 1")
            return
        case.start("broker.p12", ca_file="ca.crt")
        assert case.run(case.logctl("ann.p12")).returncode != 0, "the client is accepted"
        case.follow(case.logged(cause), FILE="ann.crt", KEY="ann.key", NAME="ann")
        case.sh("mv ann.crt.new ann.crt")
        case.export("ann")
        case.kcat("ann.p12")
    return test


def encrypted_files(case):
    case.authority()
    case.issue("broker", export="-legacy")
    case.accepts(cert_file="broker.p12")
    case.refuses("password is wrong", cert_file="broker.p12", key_password_file="ca.crt")
    for cipher in ("-v2 aes-256-cbc", "-v2 des3", "-v1 PBE-SHA1-3DES", "-scrypt"):
        case.sh(f"openssl pkcs8 -topk8 {cipher} -in broker.key -passout pass:{PASSWORD} -out locked.key")
        case.accepts(cert_file="broker.crt", key_file="locked.key")
        case.refuses("password is wrong", cert_file="broker.crt", key_file="locked.key", key_password_file="ca.crt")
    case.export("broker", "-iter 1000001 -keypbe NONE -certpbe NONE")
    case.refuses("1,000,000 iterations", cert_file="broker.p12")


def converted_files(case):
    typed = f"{PASSWORD}\n" * 4
    case.authority()
    case.issue("broker")

    for command, cause in (("ec -aes256", "traditional encryption"),
                           ("pkcs8 -topk8 -v1 PBE-MD5-DES -provider legacy -provider default", "unsupported cipher")):
        case.sh(f"openssl {command} -in broker.key -passout pass:{PASSWORD} -out old.key")
        case.follow(case.refuses(cause, cert_file="broker.crt", key_file="old.key"), typed, FILE="old.key")
        case.accepts(cert_file="broker.crt", key_file="old.key.pk8")

    case.sh(f"keytool -genkeypair -keyalg EC -dname CN=old -storetype JKS -keystore old.jks -keypass {PASSWORD} {STORE}")
    case.follow(case.refuses("JKS", cert_file="old.jks"), typed, FILE="old.jks")
    case.accepts(cert_file="old.jks.p12")

    case.sh(f"keytool -genkeypair -keyalg DSA -dname CN=dsa -alias dsa -keystore old.jks.p12 {STORE}")
    case.follow(case.refuses("several private keys", cert_file="old.jks.p12"), typed, FILE="old.jks.p12", ALIAS="dsa")
    case.refuses("such as DSA", cert_file="old.jks.p12.p12")

    both = {"cert_file": "broker.p12", "ca_file": "broker.p12", "ca_password_file": "password"}
    case.follow(case.refuses("no trusted certificate entry", **both), f"{PASSWORD}\nyes\n", FILE="broker.p12")
    case.accepts(**both)

    case.export("broker", "-legacy -keypbe PBE-SHA1-RC4-128")
    case.follow(case.refuses("unsupported encoding or cipher", cert_file="broker.p12"), typed, FILE="broker.p12")
    case.accepts(cert_file="broker.p12.pem")


def listener_with_a_public_certificate(case):
    case.authority()
    case.issue("outer", extensions="subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth")
    case.sh("mv ca.crt public.crt")
    case.authority()
    case.issue("inner")
    case.issue("ann")
    broker = TlsBroker(case.options.logd, case.home, settings=case.settings(cert_file="inner.p12", ca_file="ca.crt"))
    (case.home / "logd.toml").write_text(f"""
        node.data_dir = "{broker.data}"
        rpc.addr = "127.0.0.1:0"
        admin.addr = "127.0.0.1:0"
        kafka.listeners = [
            {{ name = "inside", addr = "{broker.bootstrap}" }},
            {{ name = "outside", addr = "127.0.0.1:0", cert_file = "{case.home}/outer.p12", key_password_file = "{case.home}/password" }},
        ]""")
    broker.command = lambda: [case.options.logd, "--config", str(case.home / "logd.toml")]
    case.brokers.append(broker)
    broker.start()
    done = case.run(case.logctl("ann.p12", "security", "check"))
    assert done.returncode == 6 and "--listener-ca" in done.stdout, done.stdout
    case.sh(case.logctl("ann.p12", "security", "check", "--listener-ca", "public.crt"))


def openssl_revocation_list(key: str, numbered: bool, form: str) -> Callable[[Case], None]:
    """Without a `crlnumber`, OpenSSL writes a list of version 1."""
    def test(case: Case) -> None:
        case.authority(key)
        for name in ("broker", "ann", "eve"):
            case.issue(name)
        number = "crlnumber = number" if numbered else ""
        (case.home / "ca.cnf").write_text(f"[ca]\ndefault_ca = own\n[own]\ndatabase = index\ndefault_md = sha256\ndefault_crl_days = 30\n{number}\n")
        ca = "openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key"
        case.sh(f"touch index && echo 01 >number && {ca} -revoke eve.crt && {ca} -gencrl | openssl crl -outform {form} -out ca.crl")
        case.sh(f"{ca} -gencrl -md sha1 -out sha1.crl")
        case.refuses("SHA-1", cert_file="broker.p12", ca_file="ca.crt", crl_file="sha1.crl")
        case.start("broker.p12", ca_file="ca.crt", crl_file="ca.crl")
        case.all_clients("ann.p12")
        assert "is revoked" in case.run(case.logctl("eve.p12")).stdout
    return test


TESTS = {
    "a revocation list of version 1": openssl_revocation_list("rsa:2048", False, "PEM"),
    "a revocation list in DER": openssl_revocation_list(P256, True, "DER"),
    "P-384": algorithms("ec -pkeyopt ec_paramgen_curve:P-384", "-sha512"),
    "P-521": algorithms("ec -pkeyopt ec_paramgen_curve:P-521", "-sha512"),
    **{f"RSA-PSS with SHA-{bits}": algorithms("rsa:2048", f"-sha{bits} {PSS}") for bits in (256, 384, 512)},
    "RSASSA-PSS keys": algorithms("rsa-pss", PSS),
    "restricted RSASSA-PSS keys": restricted_pss_authority,
    "a cluster on P-521": cluster_on_p521,
    "keytool with an openssl CA": keytool_with_an_openssl_ca,
    "keytool, self-signed": keytool_self_signed,
    "a broker with version 1": broker_with_version_1,
    "self-signed CA certificates": self_signed_ca_certificates,
    "a client with version 1": refused_client("has version 1", extensions=""),
    "a client with SHA-1": refused_client("unsupported algorithm", sign="-sha1"),
    "a client with a long salt": refused_client("RSA-PSS signature", sign="-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max"),
    "encrypted files": encrypted_files,
    "converted files": converted_files,
    "a listener with a public certificate": listener_with_a_public_certificate,
}


def main():
    options = brokers.arguments(__doc__)
    report = Report()
    for name, test in TESTS.items():
        if options.only not in name:
            continue
        case = Case(options)
        with report.test(f"certificates/{name}"):
            try:
                test(case)
                assert not any(PASSWORD in broker.log_text() for broker in case.brokers), "the password is logged"
            finally:
                case.stop()
    report.finish()


if __name__ == "__main__":
    main()
