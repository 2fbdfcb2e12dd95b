//! The WebAssembly module of the static site (`docs/start/site.md`). It answers the game page's requests with the code
//! of `riftmesh serve`, inside the Web Worker `game/selfplay/pages/site/workers/worker.js`.

#[cfg(target_family = "wasm")]
mod exports;
mod service;

pub use service::{SiteReply, SiteResult, SiteService};

#[cfg(all(target_family = "wasm", not(target_feature = "simd128")))]
compile_error!(
    "the site needs SIMD: unset RUSTFLAGS, which overrides the flags in .cargo/config.toml"
);
