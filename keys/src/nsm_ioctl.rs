//! The system call of the Nitro Secure Module's driver. It is here because no other crate may have
//! unsafe code.
#![expect(
    unsafe_code,
    reason = "the driver takes requests only through an ioctl"
)]

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use std::fs::File;
use std::io;

/// `NSM_IOCTL_RAW` of `linux/nsm.h`.
const RAW: Opcode = opcode::read_write::<Message>(0x0A, 0);

/// `struct nsm_raw`: two buffers.
#[repr(C)]
struct Message {
    request_address: u64,
    request_length: u64,
    response_address: u64,
    response_length: u64,
}

/// Sends a request to the device, waits for its response, and returns the part of `response` that
/// holds it.
pub fn exchange<'a>(device: &File, request: &[u8], response: &'a mut [u8]) -> io::Result<&'a [u8]> {
    let mut message = Message {
        request_address: request.as_ptr().expose_provenance() as u64,
        request_length: request.len() as u64,
        response_address: response.as_mut_ptr().expose_provenance() as u64,
        response_length: response.len() as u64,
    };

    // SAFETY: `Message` has the layout that the opcode names. The driver reads the request, and
    // writes the message and at most `response_length` bytes of the response. All three outlive the
    // call, and any bytes are valid in them.
    unsafe { ioctl(device, Updater::<RAW, Message>::new(&mut message)) }?;

    let filled = usize::try_from(message.response_length)
        .ok()
        .and_then(|length| response.get(..length));
    filled.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "the response is longer than its buffer",
        )
    })
}
