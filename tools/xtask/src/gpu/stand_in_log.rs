//! Reads the log that the stand-in driver and the compiler's wrapper write.

use std::collections::BTreeMap;
use std::fmt;

/// The driver calls of one stream for one result: all since its previous read, and the waits that follow the read.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct StreamWork {
    pub launches: u64,
    /// The convolutions and matrix products that have tensor-core instructions.
    pub tensor_core_products: u64,
    /// The convolutions and matrix products that have none.
    pub plain_products: u64,
    /// The bytes sent to the device.
    pub uploaded: u64,
    pub largest_upload: u64,
    /// The bytes read back.
    pub read: u64,
    /// The times that the host had to wait for the device.
    pub waits: u64,
}

impl fmt::Display for StreamWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} launches ({} products on tensor cores, {} not), {} bytes up, {} down, {} waits",
            self.launches,
            self.tensor_core_products,
            self.plain_products,
            self.uploaded,
            self.read,
            self.waits
        )
    }
}

/// The calls of one or more processes.
#[derive(Debug, Default)]
pub struct DriverCalls {
    /// The hash of the source and the name of each kernel that NVIDIA's compiler has compiled.
    pub compiled: Vec<String>,
    /// The number of kernels that it refused.
    pub failed: u64,
    /// The bytes of device memory that were allocated at the end.
    pub allocated: u64,
    /// The most bytes that were allocated at one time.
    pub allocated_max: u64,
    /// The work for each result, in the order of the reads.
    pub results: Vec<StreamWork>,
}

impl DriverCalls {
    pub fn parse(log: &str) -> Self {
        let mut calls = Self::default();
        // For each stream, the work since its last read, and the index of that read while nothing has followed it.
        let mut streams = BTreeMap::<&str, (StreamWork, Option<usize>)>::new();
        for line in log.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["compile", "0", hash] => calls.compiled.push(format!("{hash} ")),
                ["compile", ..] => calls.failed += 1,
                // A kernel is loaded right after it has been compiled.
                ["load", name] => {
                    if let Some(last) = calls.compiled.last_mut().filter(|last| last.ends_with(' '))
                    {
                        last.push_str(name);
                    }
                }
                ["allocate", bytes] => calls.allocated += bytes.parse().unwrap_or(0),
                ["free", bytes] => calls.allocated -= bytes.parse().unwrap_or(0),
                _ => {}
            }
            calls.allocated_max = calls.allocated_max.max(calls.allocated);
            let [call, stream, ref details @ ..] = words[..] else {
                continue;
            };
            let (work, last_read) = streams.entry(stream).or_default();
            let number = details
                .first()
                .and_then(|word| word.parse().ok())
                .unwrap_or(0);
            match (call, last_read.take()) {
                ("wait", Some(index)) => calls.results[index].waits += 1,
                ("wait", None) => work.waits += 1,
                ("launch", _) => {
                    work.launches += 1;
                    work.tensor_core_products += number;
                    let is_product = line.contains("conv") || line.contains("matmul");
                    work.plain_products += u64::from(number == 0 && is_product);
                }
                ("upload", _) => {
                    work.uploaded += number;
                    work.largest_upload = work.largest_upload.max(number);
                }
                ("read", _) => {
                    work.read = number;
                    *last_read = Some(calls.results.len());
                    calls.results.push(std::mem::take(work));
                }
                _ => {}
            }
        }
        calls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interleaved_streams_are_distinguished() {
        let calls = DriverCalls::parse(
            "load cached\ncompile 0 ab\nload new\nload cached\ncompile 6 cd\nallocate 9\nfree 9\nallocate 4\n\
             upload 1 100\nupload 2 7\nwait 1\nlaunch 1 1 matmul\nlaunch 2 0 direct_conv2d\n\
             upload 1 20\nread 1 16\nread 2 8\nwait 2\nwait 1\nlaunch 1 0 relu\n",
        );
        assert_eq!(calls.compiled, ["ab new"]);
        assert_eq!((calls.failed, calls.results.len()), (1, 2));
        assert_eq!((calls.allocated, calls.allocated_max), (4, 9));
        let first =
            "1 launches (1 products on tensor cores, 0 not), 120 bytes up, 16 down, 2 waits";
        assert_eq!(calls.results[0].to_string(), first);
        assert_eq!(calls.results[0].largest_upload, 100);
        assert_eq!(
            (calls.results[1].plain_products, calls.results[1].waits),
            (1, 1)
        );
    }
}
