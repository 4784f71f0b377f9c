//! Records the commit, and generates the gRPC code from `proto/` without `protoc`.

#[path = "build/commit.rs"]
mod commit;

fn main() {
    commit::main();
    #[cfg(feature = "process")]
    generate_grpc().expect("the gRPC code cannot be generated");
}

#[cfg(feature = "process")]
fn generate_grpc() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_source_info(true).open_file("quorate/v1/kv.proto")?;
    let out_dir = std::path::PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets it"));
    std::fs::write(out_dir.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    tonic_prost_build::configure().build_transport(false).bytes(".").compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}
