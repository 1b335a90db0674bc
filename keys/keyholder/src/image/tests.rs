//! Images of small made-up parts.

use super::{Contents, Part, Signer};
use crate::attestation::{from_cbor, to_be_signed};
use aws_lc_rs::digest::{SHA384, digest};
use aws_lc_rs::signature::{ECDSA_P384_SHA384_FIXED, UnparsedPublicKey};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};
use serde::Deserialize;
use serde_bytes::ByteBuf;
use std::path::{Path, PathBuf};

const X86_64: u8 = 62;
const AARCH64: u8 = 183;
// What the reader of the crate aws-nitro-enclaves-image-format finds in the images of `contents`.
const X86_64_PCRS: [&str; 3] = [
    "76fba7c9bcb66ab6858977c0f242d2944c9143d642db968f424deaea930687c3e9977775e62140bdf037ef26f2b92b7e",
    "b2d5989eb425b0eeff056188e60474f0a9b490472efd1de6504b13ba41bf38d16b4bceebb5dcd077c6a40b09cd4ea096",
    "de17f4bef9c185ee11963d6b2dbe531af825a471af17bbed0495c488e81420da84f36adb7bbe4cc0f4612e5427e1ac6e",
];
const AARCH64_PCRS: [&str; 3] = [
    "06baa8002bd6e7de7bcc598fb3ed5ef33615e10194f72e16c4e38334614e6cc898e062367a4c9e87374b3117f28207b8",
    "b8f9362172e8f1c9783abdc1c3e21cdca6ade7b754d89b08b9fbc21f06a52bc54941bc2cdc1eaeef87574759362caa44",
    "8bd9a5a2c08a177af2949dcad4b751f7f477bdec33292c38913324f5b9967fd5722b81a68c97a704bd61a170cd91f48e",
];

/// An ELF file with one segment.
fn elf(path: &str, kind: u8, machine: u8, segment: u8) -> Part {
    let mut bytes = vec![0; 121];
    bytes[..6].copy_from_slice(b"\x7fELF\x02\x01");
    for (at, value) in [
        (16, kind),
        (18, machine),
        (32, 64),
        (54, 56),
        (56, 1),
        (64, segment),
        (96, 121),
    ] {
        bytes[at] = value;
    }

    Part {
        path: path.into(),
        bytes,
    }
}

fn contents(machine: u8) -> Contents {
    let mut kernel = vec![0; 1001];
    let (at, magic) = if machine == X86_64 {
        (0x202, b"HdrS")
    } else {
        (0x38, b"ARM\x64")
    };
    kernel[at..at + 4].copy_from_slice(magic);

    Contents {
        program: elf("program", 3, machine, 1),
        kernel: Part {
            path: "kernel".into(),
            bytes: kernel,
        },
        modules: vec![
            elf("a/vsock.ko", 1, machine, 0),
            elf("b/nsm.ko", 1, machine, 0),
        ],
        settings: b"{}".to_vec(),
    }
}

/// Writes a certificate and its key into one file.
fn identity(directory: &Path, name: &str, key: &KeyPair) -> PathBuf {
    let certificate = CertificateParams::default().self_signed(key).unwrap();
    std::fs::write(
        directory.join(name),
        certificate.pem() + &key.serialize_pem(),
    )
    .unwrap();
    directory.join(name)
}

#[test]
fn the_measurements_are_those_that_aws_computes() {
    for (machine, flags, expected) in [(X86_64, 0, X86_64_PCRS), (AARCH64, 1, AARCH64_PCRS)] {
        let (image, found) = contents(machine).pack(None).unwrap();
        assert_eq!(
            [found.pcr0, found.pcr1, found.pcr2].map(hex::encode),
            expected
        );
        assert_eq!(found.pcr8, None);
        assert_eq!(image[..8], [b'.', b'e', b'i', b'f', 0, 4, 0, flags]);
        assert_eq!(
            image[544..548],
            crc32fast::hash(&[&image[..544], &image[548..]].concat()).to_be_bytes()
        );
    }
}

#[test]
fn every_part_is_measured_and_no_path_is() {
    let (image, before) = contents(X86_64).pack(None).unwrap();
    let changed = |change: fn(&mut Contents)| {
        let mut contents = contents(X86_64);
        change(&mut contents);
        let after = contents.pack(None).unwrap().1;
        [
            after.pcr0 != before.pcr0,
            after.pcr1 != before.pcr1,
            after.pcr2 != before.pcr2,
        ]
    };

    assert_eq!(
        changed(|contents| contents.kernel.bytes[0] = 1),
        [true, true, false]
    );
    assert_eq!(
        changed(|contents| contents.modules.reverse()),
        [true, true, false]
    );
    assert_eq!(
        changed(|contents| contents.program.bytes[120] = 1),
        [true, false, true]
    );
    assert_eq!(
        changed(|contents| contents.settings[0] = b'['),
        [true, false, true]
    );

    let mut moved = contents(X86_64);
    moved.program.path = "elsewhere/other".into();
    moved.modules[0].path = "elsewhere/vsock.ko".into();
    assert_eq!(moved.pack(None).unwrap().0, image);
}

#[test]
fn a_signature_covers_pcr0_and_brings_only_the_certificate() {
    #[derive(Deserialize)]
    struct Signed {
        signing_certificate: Vec<u8>,
        signature: Vec<u8>,
    }
    #[derive(Deserialize)]
    struct Register {
        register_index: u8,
        register_value: Vec<u8>,
    }

    let directory = tempfile::tempdir().unwrap();
    let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
    let both = identity(directory.path(), "both.pem", &key);

    let (image, measured) = contents(X86_64)
        .pack(Some(&Signer::read(&both, &both).unwrap()))
        .unwrap();

    assert_eq!(measured.pcr0, contents(X86_64).pack(None).unwrap().1.pcr0);
    let certificate = digest(
        &SHA384,
        &consigner_base::pem::certificates(&both).unwrap()[0],
    );
    assert_eq!(
        measured.pcr8.unwrap(),
        digest(&SHA384, &[&[0; 48], certificate.as_ref()].concat()).as_ref()
    );

    let sixth = u64::from_be_bytes(image[28 + 5 * 8..][..8].try_into().unwrap());
    let (head, section) = image[usize::try_from(sixth).unwrap()..].split_at(12);
    assert_eq!(head[..2], [0, 4]);
    let signed = from_cbor::<Vec<Signed>>(section).unwrap().remove(0);

    let file = std::fs::read_to_string(&both).unwrap();
    assert_eq!(
        String::from_utf8(signed.signing_certificate).unwrap() + &key.serialize_pem(),
        file
    );

    let (_, _, payload, signature): (ByteBuf, ciborium::Value, ByteBuf, ByteBuf) =
        from_cbor(&signed.signature).unwrap();
    let public = UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, key.public_key_raw());
    public.verify(&to_be_signed(&payload), &signature).unwrap();

    let register: Register = from_cbor(&payload).unwrap();
    assert_eq!(
        (register.register_index, register.register_value),
        (0, measured.pcr0.to_vec())
    );
}

#[test]
fn a_signer_needs_a_p384_key_and_its_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let new = |name, curve| {
        identity(
            directory.path(),
            name,
            &KeyPair::generate_for(curve).unwrap(),
        )
    };
    let small = new("small", &PKCS_ECDSA_P256_SHA256);
    let [one, other] = ["one", "other"].map(|name| new(name, &PKCS_ECDSA_P384_SHA384));
    let refusal = |certificate, key| Signer::read(certificate, key).err().unwrap().to_string();

    assert!(refusal(&small, &small).contains("small is not a P-384 key"));
    assert!(refusal(&one, &other).contains("one is not the certificate of"));
}

#[test]
fn parts_that_cannot_start_are_refused() {
    let refusal = |change: fn(&mut Contents)| {
        let mut contents = contents(X86_64);
        contents.program.check_static().unwrap();
        change(&mut contents);
        contents
            .program
            .check_static()
            .and_then(|()| contents.pack(None))
            .unwrap_err()
            .to_string()
    };

    for (message, expected) in [
        (
            refusal(|all| all.program = elf("program", 3, X86_64, 3)),
            "program is linked dynamically",
        ),
        (
            refusal(|all| all.program.bytes.truncate(120)),
            "program is truncated",
        ),
        (
            refusal(|all| all.program.bytes[32..40].fill(0xff)),
            "program is truncated",
        ),
        (
            refusal(|all| all.program.bytes.clear()),
            "program is not a Linux program",
        ),
        (
            refusal(|all| all.program = elf("nsm.ko", 1, X86_64, 0)),
            "nsm.ko is not a Linux program",
        ),
        (
            refusal(|all| all.kernel = contents(AARCH64).kernel),
            "kernel is not a kernel for x86_64",
        ),
        (
            refusal(|all| all.modules = contents(AARCH64).modules),
            "vsock.ko is not a kernel module for x86_64",
        ),
        (
            refusal(|all| all.modules[0].bytes = b"\xfd7zXZ\0".to_vec()),
            "use an uncompressed .ko file",
        ),
        (
            refusal(|all| all.modules[0].path = "vsock (1).ko".into()),
            "is not named like a kernel module",
        ),
    ] {
        assert!(message.contains(expected), "{message}");
    }
}
