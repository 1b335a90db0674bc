//! `consigner keyholder image`.

use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::{ArgGroup, Args};
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, pem, time};
use consigner_client::job::{failed, usage};
use consigner_keyholder::Settings;
use consigner_keyholder::attestation::measure_role;
use consigner_keyholder::image::{
    AMAZON_ROOTS, Contents, Measurements, Part, Signer, measure_signer, to_pem,
};
use consigner_keys::MasterKey;
use consigner_keys::remote::KeyArn;
use consigner_net::tls::CertificateInfo;
use consigner_storage::RealDisk;
use consigner_storage::disk::write_file_durably;
use serde_json::json;
use std::io::Read as _;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("master").required(true))]
pub(super) struct ImageArgs {
    /// The statically linked consigner-enclave
    #[arg(long, value_name = "FILE")]
    program: PathBuf,
    /// The kernel: a bzImage for x86_64, an uncompressed Image for aarch64
    #[arg(long, value_name = "FILE")]
    kernel: PathBuf,
    /// A module of that kernel, such as nsm.ko; repeat the flag for each module, in load order
    #[arg(long, value_name = "FILE")]
    module: Vec<PathBuf>,
    /// Use this AWS KMS key as the master key
    #[arg(long, value_name = "ARN", group = "master", value_parser = parse_key_arn)]
    kms_key: Option<String>,
    /// The CAs of KMS, as PEM [default: Amazon's roots]
    #[arg(long, value_name = "FILE", conflicts_with = "key_file")]
    kms_ca: Option<PathBuf>,
    /// Use this key file as the master key; only its digest goes into the image
    #[arg(long, value_name = "FILE", group = "master")]
    key_file: Option<PathBuf>,
    /// The IAM role of the hosts. It determines PCR3, and the enclave runs only under this role
    #[arg(long, value_name = "ARN", value_parser = parse_role_arn)]
    host_role: Option<String>,
    /// Certificate of the image's signer. It determines PCR8, and the enclave hands its keys over
    /// to other images from the same signer
    #[arg(long, value_name = "FILE")]
    signing_certificate: Option<PathBuf>,
    /// The signer's P-384 key; without it the image is not signed, but has the same PCR0
    #[arg(long, value_name = "FILE", requires = "signing_certificate")]
    signing_key: Option<PathBuf>,
    /// The root CA of other enclaves' attestation documents, as PEM [default: AWS's]
    #[arg(long, value_name = "FILE")]
    root_ca: Option<PathBuf>,
    /// File to write the image to; an existing image is replaced
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The minimum remaining lifetime of the signing certificate. Its expiry goes unnoticed until an
/// enclave restarts, and replacing it changes PCR0, PCR8 and the KMS policy.
const CERTIFICATE_YEARS_MIN: i64 = 2;

const EXAMPLES: &str = "Examples:
  consigner keyholder image --program consigner-enclave --kernel bzImage --module nsm.ko --key-file sealing.key --out a.eif

The same files give the same measurements. deploy/enclave/build builds the program and calls this command.
Exit codes: 0 done, 1 the image could not be written, 2 usage or an unusable file.";

pub(super) fn main(args: &ImageArgs) -> CommandResult {
    check_replaceable(&args.out).map_err(usage)?;
    let signer = args
        .signing_certificate
        .as_deref()
        .zip(args.signing_key.as_deref())
        .map(read_signer);
    let (signer, expires) = signer.transpose().map_err(usage)?.unzip();

    let (image, measurements) = read_contents(args)
        .and_then(|contents| contents.pack(signer.as_ref()))
        .map_err(usage)?;
    let Measurements {
        pcr0,
        pcr1,
        pcr2,
        pcr8,
    } = measurements;

    let out = args.out.display();
    write_file_durably(&RealDisk, &args.out, &image)
        .map_err(|error| failed(format!("cannot write {out}: {error}")))?;

    let [pcr0, pcr1, pcr2] = [pcr0, pcr1, pcr2].map(hex::encode);
    let pcr3 = args.host_role.as_deref().map(measure_role).map(hex::encode);
    let pcr8 = pcr8.map(hex::encode);
    if args.json {
        output::json(&json!({
            "pcr0": pcr0, "pcr1": pcr1, "pcr2": pcr2, "pcr3": pcr3, "pcr8": pcr8, "certificate_expires": expires,
        }));
        return Ok(Exit::Done);
    }

    output::line(&format!(
        "wrote {out}\nPCR0 {pcr0}\nPCR1 {pcr1}\nPCR2 {pcr2}"
    ));
    output::line(&match pcr3 {
        Some(pcr3) => format!("PCR3 {pcr3}"),
        None => "PCR3 any: the image also runs in any other AWS account; specify your hosts' role \
             with --host-role"
            .to_owned(),
    });
    output::line(&match pcr8.zip(expires) {
        Some((pcr8, expires)) => {
            format!(
                "PCR8 {pcr8}\nthe image can be started until {expires}, when its certificate \
                 expires"
            )
        }
        None => "PCR8 none: the image is not signed".to_owned(),
    });

    Ok(Exit::Done)
}

fn read_contents(args: &ImageArgs) -> Result<Contents> {
    let program = Part::read(&args.program)?;
    program.check_static()?;
    Ok(Contents {
        program,
        kernel: Part::read(&args.kernel)?,
        modules: args
            .module
            .iter()
            .map(|path| Part::read(path))
            .collect::<Result<_>>()?,
        settings: serde_json::to_vec(&build_settings(args)?)?,
    })
}

/// The signer, and when its certificate expires: from then on, Nitro refuses to start the image.
fn read_signer((certificate, key): (&Path, &Path)) -> Result<(Signer, String)> {
    let signer = Signer::read(certificate, key)?;
    let path = certificate.display();
    let info = CertificateInfo::parse(signer.certificate())
        .with_context(|| format!("{path} is damaged: recreate it"))?;
    let [from, until] = [info.not_before, info.not_after].map(time::format_secs);

    let now = time::now_secs().cast_signed();
    if now < info.not_before || info.not_after < now + CERTIFICATE_YEARS_MIN * 365 * 24 * 3600 {
        bail!(
            "{path} is valid from {from} to {until}, and Nitro starts the image only during that \
             period. Sign with a certificate that is valid now and for {CERTIFICATE_YEARS_MIN} \
             more years. To create one, run `openssl req -x509 -sha384 -days 10950 -subj \
             /CN=consigner -key {} -out new-signer.pem`",
            key.display()
        );
    }
    Ok((signer, until))
}

/// A mistyped `--out` must not overwrite a key file.
fn check_replaceable(out: &Path) -> Result<()> {
    let Ok(metadata) = std::fs::metadata(out) else {
        return Ok(());
    };

    let mut magic = Vec::new();
    let is_readable = metadata.is_file()
        && std::fs::File::open(out)
            .and_then(|file| file.take(4).read_to_end(&mut magic))
            .is_ok();
    if !is_readable || !matches!(magic.as_slice(), b"" | b".eif") {
        bail!(
            "{} exists and is not an image, so it is not overwritten: choose another file with \
             --out",
            out.display()
        );
    }

    Ok(())
}

fn build_settings(args: &ImageArgs) -> Result<Settings> {
    let key_file_digest = args
        .key_file
        .as_deref()
        .map(MasterKey::from_key_file)
        .transpose()?
        .map(|key| key.digest());

    let kms_ca = args.kms_ca.as_deref().map(pem::certificates).transpose()?;
    let kms_ca = kms_ca.map_or_else(
        || AMAZON_ROOTS.to_owned(),
        |certificates| certificates.iter().map(|der| to_pem(der)).collect(),
    );

    let root_ca = args
        .root_ca
        .as_deref()
        .map(|path| match pem::certificates(path)?.as_slice() {
            [root] => Ok(to_pem(root)),
            certificates => bail!(
                "{} holds {} certificates: use a file that contains only the root certificate",
                path.display(),
                certificates.len()
            ),
        });

    let signers = args
        .signing_certificate
        .as_deref()
        .map(pem::certificates)
        .transpose()?
        .unwrap_or_default();

    Ok(Settings {
        signer: signers
            .first()
            .map(|certificate| hex::encode(measure_signer(certificate))),
        key_file_digest,
        host_role: args.host_role.clone(),
        kms_key: args.kms_key.clone(),
        kms_ca: args.kms_key.is_some().then_some(kms_ca),
        root_ca: root_ca.transpose()?,
    })
}

/// Accepts only a key ARN. KMS identifies the key by its ARN in every response, and an alias could
/// be moved to another key.
fn parse_key_arn(text: &str) -> std::result::Result<String, &'static str> {
    let is_word = |word: &str| {
        !word.is_empty()
            && word
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };

    match text.split([':', '/']).collect::<Vec<_>>()[..] {
        ["arn", partition, "kms", region, account, "key", id]
            if [partition, region, account, id].into_iter().all(is_word)
                && KeyArn::parse(text)
                    .and_then(|arn| arn.server_name())
                    .is_some() =>
        {
            Ok(text.to_owned())
        }
        _ => Err(
            "not the ARN of a key, arn:aws:kms:REGION:ACCOUNT:key/ID; `aws kms describe-key` gives it for an id or alias",
        ),
    }
}

/// Accepts only a role ARN, because Nitro measures the ARN of the role, not of an instance profile
/// or a session.
fn parse_role_arn(text: &str) -> std::result::Result<String, &'static str> {
    let is_role = |resource: &str| {
        resource
            .strip_prefix("role/")
            .is_some_and(|name| !name.is_empty())
    };

    match text.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", _, "iam", "", account, resource]
            if account.len() == 12
                && is_role(resource)
                && text.bytes().all(|byte| byte.is_ascii_graphic()) =>
        {
            Ok(text.to_owned())
        }
        _ => Err(
            "not the ARN of a role, arn:aws:iam::ACCOUNT:role/NAME; `aws iam get-role` gives it for a name",
        ),
    }
}
