//! Generates stock tonic stubs.

fn main() -> std::io::Result<()> {
    let api =
        ["cluster", "discovery", "registry"].map(|name| format!("../../proto/registry/v1/{name}.proto"));
    tonic_prost_build::configure().build_server(false).compile_protos(&api, &["../../proto".to_owned()])?;
    tonic_prost_build::configure().compile_protos(&["echo.proto"], &["."])
}
