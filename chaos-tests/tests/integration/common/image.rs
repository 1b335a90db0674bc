//! Memory images of processes that the test has started.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// Mappings that the kernel fills itself, and lets nobody read this way.
const OF_THE_KERNEL: [&str; 2] = ["[vvar", "[vsyscall]"];

/// Bits of a page's entry in `pagemap`.
const IS_PRESENT: u64 = 1 << 63;
const IS_SWAPPED: u64 = 1 << 62;
const IS_OF_A_FILE: u64 = 1 << 61;

/// The name of each mapping, and its bytes.
pub type Image = Vec<(String, Vec<u8>)>;

/// Whether SIGSTOP has reached every thread.
pub fn is_stopped(pid: u32) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .unwrap()
        .flatten();
    threads.all(|thread| {
        std::fs::read_to_string(thread.path().join("status"))
            .is_ok_and(|text| text.contains("State:\tT"))
    })
}

/// All that a stopped process can read, but for private pages that it has never written: zeros, or
/// a file's content.
pub fn of(pid: u32) -> io::Result<Image> {
    let memory = File::open(format!("/proc/{pid}/mem"))?;
    let pagemap = File::open(format!("/proc/{pid}/pagemap"))?;

    let mut image = Vec::new();
    for line in std::fs::read_to_string(format!("/proc/{pid}/maps"))?.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let name = fields.get(5).copied().unwrap_or("anonymous");
        if !fields[1].starts_with('r') || OF_THE_KERNEL.iter().any(|own| name.starts_with(own)) {
            continue;
        }

        let (begin, end) = fields[0].split_once('-').unwrap();
        let [begin, end] = [begin, end].map(|address| u64::from_str_radix(address, 16).unwrap());
        let mut bytes = Vec::new();
        let mut page = vec![0; rustix::param::page_size()];
        let mut entries = vec![0; usize::try_from(end - begin).unwrap() / page.len() * 8];
        pagemap.read_exact_at(&mut entries, begin / page.len() as u64 * 8)?;

        let is_shared = fields[1].ends_with('s');
        for (address, entry) in (begin..end).step_by(page.len()).zip(entries.as_chunks().0) {
            let entry = u64::from_ne_bytes(*entry);
            if is_shared || (entry & (IS_PRESENT | IS_SWAPPED) != 0 && entry & IS_OF_A_FILE == 0) {
                memory.read_exact_at(&mut page, address)?;
                bytes.extend_from_slice(&page);
            }
        }

        image.push((format!("{name} at {}", fields[0]), bytes));
    }

    Ok(image)
}
