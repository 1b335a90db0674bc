"""Stands in for cert-manager: makes the Secrets that Certificate and Issuer objects describe."""

import subprocess
import tempfile
from pathlib import Path

USAGES = {"digital signature": "digitalSignature", "cert sign": "keyCertSign", "crl sign": "cRLSign"}
EXTENDED_USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}
KEY = {"algorithm": "ECDSA", "size": 256}
CA = {"commonName": "ca", "isCA": True, "usages": ["cert sign"], "duration": "8760h", "privateKey": KEY}


def issue(spec, ca=None):
    """The Secret for a Certificate's spec, signed by the Secret `ca` or by itself."""
    assert KEY.items() <= spec["privateKey"].items(), spec
    names = [f"DNS:{name}" for name in spec.get("dnsNames", [])] + [f"IP:{ip}" for ip in spec.get("ipAddresses", [])]
    extensions = {
        "basicConstraints": ["critical", f"CA:{spec.get('isCA', False)}".upper()],
        "keyUsage": [USAGES[usage] for usage in spec["usages"] if usage not in EXTENDED_USAGES],
        "extendedKeyUsage": [EXTENDED_USAGES[usage] for usage in spec["usages"] if usage not in USAGES],
        "subjectAltName": names,
    }
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt".split()
    command += ["-subj", f"/CN={spec['commonName']}", "-days", str(int(spec["duration"].removesuffix("h")) // 24)]
    command += [word for name, values in extensions.items() if values for word in ("-addext", f"{name}={','.join(values)}")]
    with tempfile.TemporaryDirectory() as scratch:
        if ca:
            Path(scratch, "ca.pem").write_text(ca["tls.crt"] + ca["tls.key"])
            command += ["-CA", "ca.pem"]
        subprocess.run(command, cwd=scratch, check=True, capture_output=True)
        secret = {name: Path(scratch, name).read_text() for name in ("tls.crt", "tls.key")}
    return secret | {"ca.crt": (ca or secret)["tls.crt"]}


def issue_missing(rendered, secrets):
    """Adds the Secret of each Certificate that has none. A ClusterIssuer is the CA in the Secret of its name."""
    certificates = [found["spec"] for found in rendered.all("Certificate").values()]
    for spec in sorted(certificates, key=lambda spec: not spec.get("isCA")):
        if spec["secretName"] in secrets:
            continue
        issuer = spec["issuerRef"]
        if issuer["kind"] == "ClusterIssuer":
            ca = secrets[issuer["name"]]
        else:
            how = rendered.all("Issuer")[issuer["name"]]["spec"]
            ca = None if "selfSigned" in how else secrets[how["ca"]["secretName"]]
        secrets[spec["secretName"]] = issue(spec, ca)
