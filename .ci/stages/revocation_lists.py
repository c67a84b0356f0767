"""Generated revocation lists, with OpenSSL and Java's PKIX validator as oracles.

Where both admit a certificate, so does logd, without a problem. Where either finds it revoked, logd refuses it. Where either cannot use the
list, logd refuses the certificate or reports the list.
"""

import argparse
import dataclasses
import pathlib
import socket
import ssl
import subprocess
import tempfile

from harness import broker as brokers
from harness.ports import HOST
from harness.report import DEADLINE, Report, until
from harness.wire import Closed, Connection

NAME = "/O=Shop/CN=Shop CA"
INTERMEDIATE = "/O=Shop/CN=Shop Issuing CA"
KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
DELTA = "2.5.29.27=critical,ASN1:INTEGER:16"
VALIDATOR = """
import java.io.*;
import java.security.cert.*;
import java.util.*;

public class Validate {
    public static void main(String[] files) throws Exception {
        var factory = CertificateFactory.getInstance("X.509");
        var root = (X509Certificate) factory.generateCertificate(new FileInputStream("ca.crt"));
        var parameters = new PKIXParameters(Set.of(new TrustAnchor(root, null)));
        var lists = factory.generateCRLs(new FileInputStream("ca.crl"));
        parameters.addCertStore(CertStore.getInstance("Collection", new CollectionCertStoreParameters(lists)));
        for (var file : files) {
            var path = factory.generateCertPath(new ArrayList<>(factory.generateCertificates(new FileInputStream(file))));
            try {
                CertPathValidator.getInstance("PKIX").validate(path, parameters);
                System.out.println("valid");
            } catch (CertPathValidatorException error) {
                System.out.println(error.getReason() == CertPathValidatorException.BasicReason.REVOKED ? "revoked" : "unusable");
            }
        }
    }
}
"""


@dataclasses.dataclass(frozen=True)
class ListRecipe:
    """A list of the CA that has issued the clients' certificates."""

    revoked: tuple[str, ...] = ("eve",)
    string_mask: str = "utf8only"
    subject: str = ""
    extensions: str = "authorityKeyIdentifier=keyid"
    is_damaged: bool = False


@dataclasses.dataclass(frozen=True)
class Scenario:
    lists: tuple[ListRecipe, ...]
    #: What logd must report, or nothing.
    problem: str = ""
    #: The clients' CA is an intermediate one, which only they present.
    has_intermediate: bool = False


SCENARIOS = {
    "an ordinary list": Scenario((ListRecipe(),)),
    "a PrintableString name, as from cfssl": Scenario((ListRecipe(string_mask="nombstr"),)),
    "a BMPString name": Scenario((ListRecipe(string_mask="MASK:0x800"),)),
    "a name in other case and spacing": Scenario((ListRecipe(subject="/O=SHOP/CN=shop  ca"),)),
    "a rewritten name": Scenario((ListRecipe(subject="/CN=Shop CA/O=Shop"),)),
    "an intermediate's rewritten name": Scenario((ListRecipe(subject="/CN=Shop Issuing CA/O=Shop"),), has_intermediate=True),
    "a delta list with its base": Scenario((ListRecipe(), ListRecipe(revoked=(), extensions=f"authorityKeyIdentifier=keyid\n{DELTA}"))),
    "a delta list alone": Scenario((ListRecipe(extensions=DELTA),), "base list is missing"),
    "an indirect list": Scenario((ListRecipe(extensions="issuingDistributionPoint=critical,indirectCRL:TRUE"),), "indirect"),
    "a list for users only": Scenario((ListRecipe(extensions="issuingDistributionPoint=critical,onlyuser:TRUE"),)),
    "an unknown critical extension": Scenario((ListRecipe(extensions="1.2.3.4=critical,ASN1:NULL"),), "1.2.3.4"),
    "an unknown harmless extension": Scenario((ListRecipe(extensions="1.2.3.4=ASN1:NULL"),)),
    "a bad signature under a PrintableString name": Scenario((ListRecipe(string_mask="nombstr", is_damaged=True),), "lacks the signature"),
    "an intermediate's list": Scenario((ListRecipe(string_mask="nombstr"),), has_intermediate=True),
    "an intermediate's list with a bad signature": Scenario((ListRecipe(is_damaged=True),), "lacks the signature", has_intermediate=True),
    "the same without a key identifier": Scenario((ListRecipe(extensions="", is_damaged=True),), "lacks the signature", has_intermediate=True),
}


class TlsBroker(brokers.Logd):
    def answers(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.port)) == 0


class Authority:
    """A directory with a CA, a broker's certificate, and those of the clients ann and eve."""

    def __init__(self, home: pathlib.Path, has_intermediate: bool) -> None:
        self.home, self.issuer = home, "intermediate" if has_intermediate else "ca"
        self.sh(f"openssl req -x509 {KEY} -subj '{NAME}' -keyout ca.key -out ca.crt")
        self.issue("intermediate", INTERMEDIATE, "ca", "basicConstraints=critical,CA:TRUE")
        self.issue("broker", "/CN=broker", "ca", f"subjectAltName=IP:{HOST},URI:logd://broker/1")
        for name in ("ann", "eve"):
            self.issue(name, f"/CN={name}", self.issuer, "extendedKeyUsage=clientAuth")
            self.sh(f"cat {name}.crt {'intermediate.crt' if has_intermediate else ''} > {name}.pem")

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, shell=True, cwd=self.home, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=DEADLINE)

    def sh(self, command: str) -> str:
        done = self.run(command)
        assert done.returncode == 0, f"{command}: {done.stdout[-500:]}"
        return done.stdout

    def issue(self, name: str, subject: str, issuer: str, extensions: str) -> None:
        (self.home / "extensions").write_text(extensions)
        self.sh(f"openssl req {KEY} -subj '{subject}' -keyout {name}.key -out {name}.csr")
        self.sh(f"openssl x509 -req -in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial -extfile extensions -out {name}.crt")

    def revocation_list(self, issuer: str, recipe: ListRecipe, number: int) -> str:
        serials = [self.sh(f"openssl x509 -in {name}.crt -noout -serial").strip().split("=")[1] for name in recipe.revoked]
        (self.home / "index").write_text("".join(f"R\t400101000000Z\t250101000000Z\t{serial}\tunknown\t/CN={serial}\n" for serial in serials))
        (self.home / "number").write_text(f"{number:02x}\n")
        (self.home / "list.cnf").write_text(
            f"[req]\ndistinguished_name=dn\nstring_mask={recipe.string_mask}\n[dn]\n[ca]\ndefault_ca=own\n[own]\ndatabase=index\n"
            f"crlnumber=number\ndefault_md=sha256\ndefault_crl_days=7\ncrl_extensions=more\n[more]\n{recipe.extensions}\n")
        subject = recipe.subject or (NAME if issuer == "ca" else INTERMEDIATE)
        self.sh(f"openssl req -x509 -config list.cnf -key {issuer}.key -subj '{subject}' -addext subjectKeyIdentifier=hash -out signer.crt")
        self.sh(f"openssl ca -config list.cnf -gencrl -cert signer.crt -keyfile {issuer}.key -out list.pem && openssl crl -in list.pem -outform DER -out list")
        der = bytearray((self.home / "list").read_bytes())
        der[-1] ^= recipe.is_damaged
        return ssl.DER_cert_to_PEM_cert(bytes(der)).replace("CERTIFICATE", "X509 CRL")

    def write_lists(self, recipes: tuple[ListRecipe, ...]) -> None:
        lists = [self.revocation_list(self.issuer, recipe, 16 + index) for index, recipe in enumerate(recipes)]
        # The oracles want a list of each CA on the path.
        lists += [self.revocation_list("ca", ListRecipe(revoked=()), 16)] if self.issuer != "ca" else []
        (self.home / "ca.crl").write_text("".join(lists))

    def by_openssl(self, name: str) -> str:
        done = self.run(f"openssl verify -crl_check -extended_crl -use_deltas -CAfile ca.crt -untrusted intermediate.crt -CRLfile ca.crl {name}.crt")
        return "valid" if done.returncode == 0 else "revoked" if "certificate revoked" in done.stdout else "unusable"

    def is_admitted(self, name: str, port: int) -> bool:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.home / "ca.crt")
        context.load_cert_chain(self.home / f"{name}.pem", self.home / f"{name}.key")
        try:
            with Connection(port, 30, HOST, context) as connection:
                return bool(connection.metadata([])["brokers"])
        except (Closed, ConnectionError, ssl.SSLError):
            return False


def compare(options: argparse.Namespace, classes: pathlib.Path, scenario: Scenario) -> str:
    authority = Authority(pathlib.Path(tempfile.mkdtemp(dir=options.scratch)), scenario.has_intermediate)
    authority.write_lists(scenario.lists)
    by_java = authority.sh(f"java -XX:TieredStopAtLevel=1 -cp {classes} Validate ann.pem eve.pem").split()[-2:]
    files = {"CERT": "broker.crt", "KEY": "broker.key", "CA": "ca.crt", "CRL": "ca.crl"}
    broker = TlsBroker(options.logd, authority.home, settings={f"LOGD_TLS__{key}_FILE": str(authority.home / name) for key, name in files.items()})
    try:
        broker.start()
        until(DEADLINE, "the valid client is admitted", lambda: authority.is_admitted("ann", broker.port))
        outcomes = []
        for name, java in zip(("ann", "eve"), by_java, strict=True):
            oracles, is_admitted = {authority.by_openssl(name), java}, authority.is_admitted(name, broker.port)
            outcomes.append(f"{name}: OpenSSL {authority.by_openssl(name)}, Java {java}, logd {'admits' if is_admitted else 'refuses'}")
            assert is_admitted or name == "eve", outcomes
            assert not is_admitted or oracles == {"valid"} or "revoked" not in oracles and (scenario.problem or name == "ann"), outcomes
        series = 'logd_tls_revocation_list_problem{problem="incomplete"}'
        if scenario.problem:
            until(DEADLINE, "the alert's metric is set", lambda: broker.metric(series) == 1)
            assert scenario.problem in broker.log_text(), broker.log_text()[-1000:]
        else:
            if scenario.has_intermediate:
                # What a client's chain has shown is reported when the files are next read, which a missing file makes visible.
                (authority.home / "ca.crl").unlink()
                until(DEADLINE, "the files are read", lambda: broker.metric(series.replace("incomplete", "unusable")) == 1)
            assert broker.metric(series) == 0 and "may be admitted" not in broker.log_text(), broker.log_text()[-1000:]
        return "; ".join(outcomes)
    finally:
        broker.kill()


def main() -> None:
    options = brokers.arguments(__doc__)
    classes, report = pathlib.Path(tempfile.mkdtemp(dir=options.scratch)), Report()
    (classes / "Validate.java").write_text(VALIDATOR)
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "Validate.java"], cwd=classes, check=True, timeout=DEADLINE)
    for name, scenario in SCENARIOS.items():
        if options.only in name:
            with report.test(f"revocation lists/{name}"):
                print(compare(options, classes, scenario))
    report.finish()


if __name__ == "__main__":
    main()
