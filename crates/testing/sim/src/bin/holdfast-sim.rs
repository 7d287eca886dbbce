//! The program of the simulation. It executes simulated runs, and finds smaller versions of runs
//! that failed. `cargo xtask sim` builds it and passes its arguments on.

/// Without the simulator, the program can do nothing.
#[cfg(not(madsim))]
fn main() {
    eprintln!(
        "this program only exists in a simulation: build it with RUSTFLAGS=\"--cfg madsim\", or use `cargo xtask sim`"
    );
    std::process::exit(2);
}

#[cfg(madsim)]
fn main() -> std::process::ExitCode {
    holdfast_sim::command_line::main()
}
