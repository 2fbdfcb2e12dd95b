//! The functions that JavaScript calls. Only numbers cross the boundary: a caller writes its input to the memory that
//! [`buffer`] returns, and reads the JSON of a [`crate::SiteReply`] from the same buffer. The others return its length.

#![expect(unsafe_code, reason = "`no_mangle` is unsafe because names may clash")]

use std::cell::RefCell;
use std::time::Duration;

use crate::{SiteResult, SiteService};

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static SERVICE: RefCell<SiteService> = RefCell::default();
}

fn exchange(handle: impl FnOnce(&mut SiteService, &[u8]) -> SiteResult) -> usize {
    BUFFER.with_borrow_mut(|buffer| {
        let (Ok(reply) | Err(reply)) = SERVICE.with_borrow_mut(|service| handle(service, buffer));
        *buffer = reply.into_json().into_bytes();
        buffer.len()
    })
}

/// Sets the buffer's length, and returns its address.
#[unsafe(no_mangle)]
extern "C" fn buffer(length: usize) -> *mut u8 {
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(length, 0);
        buffer.as_mut_ptr()
    })
}

#[unsafe(no_mangle)]
extern "C" fn offer_networks() -> usize {
    exchange(SiteService::offer_networks)
}

/// The buffer holds the manifest and then the weights.
#[unsafe(no_mangle)]
extern "C" fn load_network(manifest_length: usize) -> usize {
    exchange(|service, files| {
        let (manifest, weights) = files.split_at(manifest_length);
        service.load_network(manifest, weights)
    })
}

#[unsafe(no_mangle)]
extern "C" fn players() -> usize {
    exchange(|service, _| service.players())
}

#[unsafe(no_mangle)]
extern "C" fn board() -> usize {
    exchange(|_, request| SiteService::board(request))
}

#[unsafe(no_mangle)]
extern "C" fn predict() -> usize {
    exchange(SiteService::predict)
}

#[unsafe(no_mangle)]
extern "C" fn start_move(id: u32, seed: u64) -> usize {
    exchange(|service, request| service.start_move(id, request, seed))
}

#[unsafe(no_mangle)]
extern "C" fn continue_move(id: u32, elapsed_ms: u32) -> usize {
    exchange(|service, _| service.continue_move(id, Duration::from_millis(elapsed_ms.into())))
}
