//! Prints in one line what the test command has left out, and how to run that.

#![allow(clippy::disallowed_methods)]

use testkit::Area;

fn main() {
    // A runner that asks for the list of tests reads this output.
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    let areas = Area::left_out();
    let mut left_out = Vec::new();
    if !cfg!(feature = "services") {
        left_out.push("the services and the simulator (run `cargo test --workspace`)".to_owned());
    }
    if areas.len() == Area::COUNT {
        left_out.push("the long tests (set OTTLA_LONG=all)".to_owned());
    } else if !areas.is_empty() {
        left_out.push(format!("the long tests of {} (set OTTLA_LONG=all)", areas.join(", ")));
    }
    left_out.push("the scripts in tests/ (run `.ci/run all`)".to_owned());
    println!("\nLEFT OUT: {}\n", left_out.join("; "));
}
