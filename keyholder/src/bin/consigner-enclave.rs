//! The program in an enclave's image. When it ends, so does the enclave.

use std::process::ExitCode;

fn main() -> ExitCode {
    if let Err(error) = consigner_keyholder::enclave::run() {
        consigner_base::output::line(&format!("consigner-enclave: {error}"));
    }
    ExitCode::FAILURE
}
