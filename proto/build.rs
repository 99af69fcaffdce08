//! Generates the messages, and with feature `grpc` the services, from the .proto files beside this one. `protox` reads
//! them, so that no `protoc` is needed (decision 0028). Beside each message goes the list of its fields that `size.rs`
//! counts.

use std::{collections::BTreeSet, env, error::Error, fmt::Write as _, fs, path::Path};

use heck::{ToSnakeCase, ToUpperCamelCase};
use prost_build::{Config, Service, ServiceGenerator};
use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor, prost::Message as _};

const FILES: &[&str] = &[
    "vocabulary.proto",
    "raft.proto",
    "command.proto",
    "txn.proto",
    "disk.proto",
    "placement.proto",
    "admin.proto",
    "inspect.proto",
    "recovery.proto",
    "backup.proto",
    "changes.proto",
    "journal.proto",
    "tikv/metapb.proto",
    "tikv/errorpb.proto",
    "tikv/locks.proto",
    "tikv/kvrpcpb.proto",
    "tikv/txn.proto",
    "tikv/unsupported.proto",
    "tikv/tikvpb.proto",
    "tikv/pdpb.proto",
    "tikv/keyspacepb.proto",
    "tikv/meta_storagepb.proto",
    "tikv/etcd.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    for file in FILES {
        println!("cargo::rerun-if-changed={file}");
    }
    let files = protox::compile(FILES, ["."])?;
    let pool = DescriptorPool::from_file_descriptor_set(files.clone())?;
    fs::write(Path::new(&env::var("OUT_DIR")?).join("sizes.rs"), sizes(&pool)?)?;
    fs::write(Path::new(&env::var("OUT_DIR")?).join("interface.txt"), interface(&pool)?)?;
    // Reflection serves the comments. The positions of all other parts would only take memory.
    let mut served = files.clone();
    for source in served.file.iter_mut().filter_map(|file| file.source_code_info.as_mut()) {
        source.location.retain(|location| location.leading_comments.is_some());
    }
    fs::write(Path::new(&env::var("OUT_DIR")?).join("descriptors.bin"), served.encode_to_vec())?;
    let mut config = Config::new();
    if env::var_os("CARGO_FEATURE_GRPC").is_some() {
        config.service_generator(Box::new(Services));
    }
    // These are large, and an enum or a list pays for them with every raw request.
    for arm in ["Prewrite", "PessimisticLock"] {
        config.boxed(format!(".tikvpb.BatchCommandsRequest.Request.cmd.{arm}"));
    }
    config.boxed(".sheaf.command.v1.Request.command.txn");
    config.boxed(".sheaf.admin.v1.RecoveryOrder.order.settings");
    for field in pool.all_messages().flat_map(|message| message.fields().collect::<Vec<_>>()) {
        let is_large =
            |it: &MessageDescriptor| ["kvrpcpb.KeyError", "kvrpcpb.LockInfo"].contains(&it.full_name());
        if !field.is_list() && field.kind().as_message().is_some_and(is_large) {
            config.boxed(format!(".{}", field.full_name()));
        }
    }
    config
        // Keys and values are slices of the frame that they came in, never copies.
        .bytes(["."])
        // The order of a hash map would make an encoding depend on the process.
        .btree_map(["."])
        // Answers mostly have none, and are moved several times.
        .boxed("region_error")
        // The same is true of this one, and a message has thousands of contexts.
        .boxed("sheaf_token")
        .compile_fds(files)?;
    Ok(())
}

/// The generator of clients and servers.
struct Services;

impl ServiceGenerator for Services {
    fn generate(&mut self, mut service: Service, code: &mut String) {
        let tonic = |codec| tonic_prost_build::configure().codec_path(format!("crate::codec::{codec}"));
        tonic("ClientCodec").build_server(false).service_generator().generate(service.clone(), code);
        // A server gets the same bytes in forms that let it refuse requests without decoding them.
        for method in service.methods.iter_mut().filter(|method| method.proto_name == "BatchCommands") {
            "crate::batch::Requests".clone_into(&mut method.input_type);
            "crate::batch::Answers".clone_into(&mut method.output_type);
        }
        tonic("ServerCodec").build_client(false).service_generator().generate(service, code);
    }
}

/// Lists every field, enum value and method in a line of its own. A test compares them with those of the releases.
fn interface(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut text = String::new();
    for message in pool.all_messages() {
        for field in message.fields() {
            // The debug form of a kind is its name in the .proto file.
            let kind = format!("{:?}", field.kind());
            let repeated = if field.is_list() || field.is_map() { "repeated " } else { "" };
            let oneof = field.containing_oneof().map(|it| format!(" in {}", it.name())).unwrap_or_default();
            writeln!(text, "{} = {}: {repeated}{kind}{oneof}", field.full_name(), field.number())?;
        }
    }
    for list in pool.all_enums() {
        for value in list.values() {
            writeln!(text, "{}.{} = {}", list.full_name(), value.name(), value.number())?;
        }
    }
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let side = |is_stream, message: MessageDescriptor| {
            format!("{}{}", if is_stream { "stream " } else { "" }, message.full_name())
        };
        let request = side(method.is_client_streaming(), method.input());
        let response = side(method.is_server_streaming(), method.output());
        writeln!(text, "{}({request}) returns {response}", method.full_name())?;
    }
    Ok(text)
}

/// An implementation of `Grows` for each message.
fn sizes(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    let requests: BTreeSet<String> = methods.map(|method| method.input().full_name().to_owned()).collect();
    let mut text = String::new();
    for message in pool.all_messages().filter(|message| !message.is_map_entry()) {
        writeln!(text, "impl crate::size::Grows for {} {{", path_of(&message))?;
        writeln!(text, "    const IS_REQUEST: bool = {};", requests.contains(message.full_name()))?;
        writeln!(text, "    const FIELDS: &'static [crate::size::Field] = &[")?;
        for field in message.fields().filter(grows) {
            let kind = field.kind();
            let (item, inside) = if field.is_map() {
                // About a key and a value. Only responses have maps of messages, which would have to be counted too.
                ("[u64; 16]".to_owned(), "&[]".to_owned())
            } else if let Some(item) = kind.as_message() {
                let path = path_of(item);
                (path.clone(), format!("<{path} as crate::size::Grows>::FIELDS"))
            } else if matches!(kind, Kind::Bytes | Kind::String) {
                ("bytes::Bytes".to_owned(), "&[]".to_owned())
            } else {
                ("u64".to_owned(), "&[]".to_owned())
            };
            let constructor = if field.is_list() || field.is_map() { "repeated" } else { "single" };
            let limit = match item.rsplit("::").next().filter(|_| field.is_list()) {
                Some("Request") => ".up_to(crate::size::COMMANDS_MAX)",
                Some("KvPair" | "Mutation") => ".up_to(crate::size::PAIRS_MAX)",
                Some("Bytes") => ".up_to(crate::size::KEYS_MAX)",
                _ => "",
            };
            writeln!(
                text,
                "        crate::size::Field::{constructor}::<{item}>({}, {inside}){limit},",
                field.number()
            )?;
        }
        writeln!(text, "    ];\n}}")?;
    }
    Ok(text)
}

/// Returns whether a field is repeated, or leads to one that is.
fn grows(field: &FieldDescriptor) -> bool {
    field.is_list()
        || field.is_map()
        || matches!(field.kind(), Kind::Message(message) if message.fields().any(|field| grows(&field)))
}

/// The type that is generated for a message.
fn path_of(message: &MessageDescriptor) -> String {
    let mut path = message.name().to_upper_camel_case();
    let mut parent = message.parent_message();
    while let Some(outer) = parent {
        path = format!("{}::{path}", outer.name().to_snake_case());
        parent = outer.parent_message();
    }
    format!("crate::generated::{}::{path}", message.package_name().replace('.', "::"))
}
