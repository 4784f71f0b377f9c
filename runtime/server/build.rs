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
    /// The fields that the messages have gained since release 0.2.0. Its public structs cannot gain a field.
    const LATER_FIELDS: [(&str, &str); 1] = [("CompareAndSetRequest", "ttl_ms")];

    println!("cargo::rerun-if-changed=proto");
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_source_info(true).open_file("quorate/v1/kv.proto")?;
    let out_dir = std::path::PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets it"));
    std::fs::write(out_dir.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    let generator = || tonic_prost_build::configure().build_transport(false).bytes(".");
    let current_dir = out_dir.join("current");
    std::fs::create_dir_all(&current_dir)?;
    generator().build_client(false).out_dir(current_dir).compile_fds(compiler.file_descriptor_set())?;
    let mut released = compiler.file_descriptor_set();
    for message in released.file.iter_mut().flat_map(|file| &mut file.message_type) {
        let name = message.name().to_owned();
        message.field.retain(|field| !LATER_FIELDS.contains(&(&name, field.name())));
    }
    // With default methods, an implementation of the service still compiles after it has gained a call.
    generator().generate_default_stubs(true).compile_fds(released)?;
    Ok(())
}
