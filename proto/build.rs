//! Generates the Rust types of the protobuf messages. Uses protox, so that `protoc` is not needed.

use protox::prost_reflect::DescriptorPool;
use protox::prost_reflect::prost_types::{DescriptorProto, FileDescriptorSet};
use std::error::Error;
use std::path::Path;

const FILES: [&str; 28] = [
    "skep/v1/types.proto",
    "skep/v1/configs.proto",
    "skep/v1/backups.proto",
    "skep/v1/replications.proto",
    "skep/v1/volumes.proto",
    "skep/v1/networks.proto",
    "skep/v1/addresses.proto",
    "skep/v1/domains.proto",
    "skep/v1/map.proto",
    "skep/v1/doctor.proto",
    "skep/v1/builds.proto",
    "skep/v1/registries.proto",
    "skep/v1/tasks.proto",
    "skep/v1/events.proto",
    "skep/v1/usage.proto",
    "skep/v1/alerts.proto",
    "skep/v1/forecast.proto",
    "skep/v1/compose_projects.proto",
    "skep/v1/git.proto",
    "skep/v1/stacks.proto",
    "skep/v1/commands.proto",
    "skep/v1/control.proto",
    "skep/v1/images.proto",
    "skep/v1/inventory.proto",
    "skep/v1/dispatcher.proto",
    "skep/v1/ca.proto",
    "skep/v1/raft.proto",
    "skep/v1/local.proto",
];

/// Messages with secrets or keys. They have their own `Debug`, which hides these fields.
const HIDDEN: [&str; 16] = [
    ".skep.v1.UnlockKey",
    ".skep.v1.OpenDashboardResponse",
    ".skep.v1.DashboardToken",
    ".skep.v1.Backup",
    ".skep.v1.NewConfig",
    ".skep.v1.ConfigView",
    ".skep.v1.GetSealingKeyResponse",
    ".skep.v1.Configs",
    ".skep.v1.DeliveredConfig",
    ".skep.v1.MapUpdate",
    ".skep.v1.Piece",
    ".skep.v1.CheckLoginRequest",
    ".skep.v1.SealedLogin",
    ".skep.v1.BuildOptions",
    ".skep.v1.SecretBytes",
    ".skep.v1.CertifiedKey",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=skep");
    let descriptors = protox::compile(FILES, ["."])?;

    let folder = std::env::var("OUT_DIR")?;
    std::fs::write(
        Path::new(&folder).join("with_fields.rs"),
        with_fields(&descriptors),
    )?;

    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    std::fs::write(Path::new(&folder).join("schema.txt"), schema(&pool))?;
    std::fs::write(Path::new(&folder).join("commands.rs"), commands(&pool)?)?;

    tonic_prost_build::configure()
        .btree_map(".")
        .skip_debug(HIDDEN)
        .compile_fds(descriptors)?;
    Ok(())
}

/// Lists each field, value and call on a line of its own, for `tests/released_schema.rs`.
fn schema(pool: &DescriptorPool) -> String {
    let mut lines = Vec::new();

    for message in pool.all_messages() {
        for field in message.fields() {
            let repeated = if field.is_list() { "repeated " } else { "" };
            let kind = field.kind();
            lines.push(format!(
                "{} = {}: {repeated}{kind:?}\n",
                field.full_name(),
                field.number()
            ));
        }
    }

    for values in pool.all_enums() {
        for value in values.values() {
            lines.push(format!("{} = {}\n", value.full_name(), value.number()));
        }
    }

    for service in pool.services() {
        for call in service.methods() {
            let request = call.input();
            let response = call.output();
            lines.push(format!(
                "{}({}): {}\n",
                call.full_name(),
                request.name(),
                response.name()
            ));
        }
    }

    lines.sort();
    lines.concat().replace("skep.v1.", "")
}

/// Generates a macro that calls `messages!` with the fields of a message: see
/// `src/convert/field.rs`.
fn with_fields(descriptors: &FileDescriptorSet) -> String {
    let rule = |message: &DescriptorProto| {
        let name = message.name();
        let fields = fields(message);
        let call = format!("$crate::convert::field::messages! {{ $($head)* {{ {fields} }} }}");
        format!("({name}, $($head:tt)*) => {{ {call} }};\n")
    };

    let rules: String = descriptors
        .file
        .iter()
        .flat_map(|it| &it.message_type)
        .map(rule)
        .collect();
    format!("macro_rules! with_fields {{\n{rules}}}\n")
}

/// Lists the fields of a message for `messages!`, as in `, image = image, stop_grace =
/// stop_grace_millis`. In Rust, a `oneof` is one field.
fn fields(message: &DescriptorProto) -> String {
    let names = message.field.iter().map(|field| match field.oneof_index {
        Some(oneof) if !field.proto3_optional() => message.oneof_decl[oneof as usize].name(),
        _ => field.name(),
    });

    let pair = |name: &str| format!(", {} = {name}", name.trim_end_matches("_millis"));
    let mut pairs: Vec<String> = names.map(pair).collect();
    pairs.dedup();
    pairs.concat()
}

/// Generates the conversion of `Command`, whose variants and fields have the same names in `common`
/// as in the `.proto` file. It uses `oneofs!`: see `src/convert/field.rs`.
fn commands(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let command = pool.get_message_by_name("skep.v1.Command");
    let command = command.ok_or("the message `Command` is missing")?;

    let mut conversions = String::new();
    let mut names = String::new();
    for variant in command.child_messages() {
        let name = variant.name();
        let fields: Vec<String> = variant.fields().map(|it| it.name().to_owned()).collect();
        let pattern = format!("{name} {{ {} }}", fields.join(", "));

        let fields = fields.join(" ");
        conversions += &format!("[{name}(command::{pattern})] = [{pattern}] {fields};\n");
        names += &format!("Self::{name}(_) => {name:?},\n");
    }

    Ok(format!(
        "oneofs! {{ command::Of = Command {{ {conversions} }} }}

        impl command::Of {{
            /// Returns the name of the command, for the audit log.
            pub fn name(&self) -> &'static str {{ match self {{ {names} }} }}
        }}"
    ))
}
