//! The program in an enclave's image. When it ends, so does the enclave.

use std::process::ExitCode;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    if let Err(error) = consigner_keyholder::enclave::run() {
        consigner_base::output::line(&format!("consigner-enclave: {error}"));
    }
    ExitCode::FAILURE
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    consigner_base::output::line(
        "consigner-enclave: this program runs only on Linux; build it on Linux with \
         deploy/enclave/build",
    );
    ExitCode::FAILURE
}
