//! Makes the executable smaller and quicker to start, as far as the linker and the C library allow.

use std::env::var;
use std::path::PathBuf;
use std::process::Command;

/// The first version that applies `DT_RELR`.
const GLIBC_WITH_RELR: (u32, u32) = (2, 36);
/// Merges functions with identical code, such as the copies that each crate has of a generic one. GNU ld lacks it.
const FOLD_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn host_glibc() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mut parts = text.strip_prefix("glibc ")?.trim().split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Links an empty program with `argument`, and with the target, linker and flags of this build.
fn linker_accepts(argument: &str) -> bool {
    let from_cargo = |name: &str| var(name).expect("Cargo sets it for build scripts");
    let directory = PathBuf::from(from_cargo("OUT_DIR"));
    let source = directory.join("linker_probe.rs");
    std::fs::write(&source, "fn main() {}").expect("OUT_DIR is writable");

    let mut rustc = Command::new(from_cargo("RUSTC"));
    rustc.arg(source).arg("--out-dir").arg(directory).arg("--target").arg(from_cargo("TARGET"));
    rustc.args(from_cargo("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    if let Ok(linker) = var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    rustc.arg(format!("-Clink-arg={argument}")).output().is_ok_and(|output| output.status.success())
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_native =
        var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu") && var("HOST") == Ok(target));

    if is_native && host_glibc() >= Some(GLIBC_WITH_RELR) {
        // Unpacked, the relocations are 4 MiB that every start reads.
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }

    let is_release = var("PROFILE").is_ok_and(|profile| profile == "release");
    // A backtrace can name the wrong one of two merged functions, so development builds keep both.
    if is_release && linker_accepts(FOLD_IDENTICAL_CODE) {
        println!("cargo::rustc-link-arg-bins={FOLD_IDENTICAL_CODE}");
    }

    // Relocating the unoptimized executable is most of a short command's time, and the tests run thousands. Only
    // development builds give up address randomization for that.
    let is_static = var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));
    if is_native && !is_release && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
