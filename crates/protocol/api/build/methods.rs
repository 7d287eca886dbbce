//! Turns the options of the public methods into the table of `src/methods.rs`. A method whose
//! options are missing or wrong fails the build, so no method is served without declared roles.

use std::fmt::Write;

use heck::{ToShoutySnakeCase, ToSnakeCase, ToUpperCamelCase};
use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, Value,
};

/// The code for all methods of this API.
pub(crate) fn generate(api: &DescriptorPool) -> Result<String, String> {
    let services: Vec<_> = api.services().collect();
    let methods = services.iter().flat_map(|service| service.methods());
    let (mut code, mut all, mut unary) = (String::new(), String::new(), String::new());
    let (mut requests, mut by_name) = (String::new(), String::new());
    for (number, method) in methods.enumerate() {
        let wrong = |why| format!("{}: {why}; see method_rules.proto", method.full_name());
        let rules = RuleOptions::of(method.options(), "method_rules", api).map_err(wrong)?;
        code += &method_constant(&method, &rules, number).map_err(wrong)?;
        code += &rpc_impl(&method);
        let constant = method.name().to_shouty_snake_case();
        let _ = write!(all, "&{constant}, ");
        let _ = write!(requests, "{} ", method.input().name());
        let _ = writeln!(by_name, "{:?} => Some(&{constant}),", path(&method));
        if !is_stream(&method) {
            unary += &macro_row(&method, &rules.variant_name("route").map_err(wrong)?);
        }
    }
    Ok(format!(
        "{code}
        /// All public methods, in the order of their numbers.
        pub static ALL: &[&Method] = &[{all}];

        /// Calls a macro once for each method without streams. See [`methods`](crate::methods).
        #[macro_export]
        macro_rules! for_each_unary_method {{ ($each:ident) => {{ {unary} }}; }}

        /// Calls a macro with the names of the requests of all methods, in the order of
        /// [`ALL`](crate::methods::ALL).
        #[macro_export]
        macro_rules! with_all_requests {{ ($all:ident) => {{ $all! {{ {requests} }} }}; }}

        /// The method with this [`Method::name`].
        #[allow(clippy::too_many_lines)]
        pub fn named(name: &str) -> Option<&'static Method> {{
            match name {{ {by_name} _ => None }}
        }}\n"
    ))
}

/// The code of the static `Method` for this method.
fn method_constant(method: &MethodDescriptor, rules: &RuleOptions, number: usize) -> Result<String, String> {
    let service = method.parent_service();
    let port =
        RuleOptions::of(service.options(), "service_rules", method.parent_pool())?.variant_name("port")?;
    let (deadline, deadline_max) = (rules.number("deadline_s")?, rules.number("deadline_s_max")?);
    if deadline > deadline_max {
        return Err("`deadline_s` is above `deadline_s_max`".to_owned());
    }
    let (effect, route) = (rules.variant_name("effect")?, rules.variant_name("route")?);
    let (permit, audit) = (rules.variant_name("permit")?, rules.variant_name("audit")?);
    let callers = callers_variant(rules, method.parent_pool())?;
    let is_batchable = rules.is_batchable();
    let is_single = !is_stream(method) && !method.name().starts_with("Batch");
    if is_batchable && !(is_single && port == "Client" && ["Read", "Once"].contains(&&*effect)) {
        return Err("this method cannot be `batchable`".to_owned());
    }
    Ok(format!(
        "/// `{path}`
        pub static {constant}: Method = Method {{
            name: \"{path}\", number: {number}, is_stream: {is_stream}, port: Port::{port},
            effect: Effect::{effect}, route: Route::{route}, permit: Permit::{permit},
            deadline: Duration::from_secs({deadline}), deadline_max: Duration::from_secs({deadline_max}),
            callers: Callers::{callers}, audit: Audit::{audit}, is_batchable: {is_batchable},
        }};\n",
        path = path(method),
        constant = method.name().to_shouty_snake_case(),
        is_stream = is_stream(method),
    ))
}

/// The code of the `Callers` variant for a method's roles.
fn callers_variant(rules: &RuleOptions, api: &DescriptorPool) -> Result<String, String> {
    let known = api
        .get_enum_by_name("holdfast.v1.Role")
        .ok_or("the API has no roles")?;
    let variant = |role: &&str| {
        let value = known.get_value_by_name(&format!("ROLE_{}", role.to_uppercase()));
        match value {
            Some(value) if value.number() != 0 && *role != "operator" => {
                Ok(format!("Role::{}", role.to_upper_camel_case()))
            }
            _ => Err(format!("`roles` cannot have {role:?} here")),
        }
    };
    let roles = rules.field("roles")?;
    let roles: Vec<&str> = roles
        .as_list()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    match roles[..] {
        ["*"] => Ok("All".to_owned()),
        ["operator"] => Ok("With(&[])".to_owned()),
        _ => {
            let variants = roles.iter().map(variant).collect::<Result<Vec<_>, _>>()?;
            Ok(format!("With(&[{}])", variants.join(", ")))
        }
    }
}

/// The implementation of `Rpc` for the method's request.
fn rpc_impl(method: &MethodDescriptor) -> String {
    let input = method.input();
    let accessor = |field: &str, of_type: &str| match input.get_field_by_name(field) {
        Some(_) => {
            format!("fn {field}_mut(&mut self) -> Option<&mut {of_type}> {{ Some(&mut self.{field}) }}")
        }
        None => String::new(),
    };
    format!(
        "impl Rpc for v1::{} {{ const METHOD: &'static Method = &{}; {} {} {} }}\n",
        input.name(),
        method.name().to_shouty_snake_case(),
        accessor("request_id", "String"),
        accessor("consistency", "Option<v1::Consistency>"),
        realm_and_weight(&input),
    )
}

/// The methods `realm` and `weight`, which follow from the names of the request's fields.
fn realm_and_weight(input: &MessageDescriptor) -> String {
    let has = |field: &&str| input.get_field_by_name(field).is_some();
    let mut names: Vec<String> = ["parent", "name"]
        .into_iter()
        .filter(has)
        .map(|field| format!("&self.{field}[..]"))
        .collect();
    if names.is_empty() {
        let is_message = |field: &&str| {
            input
                .get_field_by_name(field)
                .is_some_and(|field| field.kind().as_message().is_some())
        };
        let resources = ["account", "realm"].into_iter().filter(is_message);
        names.extend(resources.map(|field| format!("self.{field}.as_ref().map_or(\"\", |one| &one.name)")));
    }
    let mut code = format!(
        "fn realm(&self) -> Option<RealmId> {{ realm_of(&[{}]) }}",
        names.join(", ")
    );
    if let Some(list) = input
        .fields()
        .find(|field| field.is_list() && input.name().starts_with("Batch"))
    {
        let _ = write!(
            code,
            " fn weight(&self) -> usize {{ self.{}.len() }}",
            list.name()
        );
    }
    code
}

/// The method's line in `for_each_unary_method`.
fn macro_row(method: &MethodDescriptor, route: &str) -> String {
    let (file, service) = (method.parent_file(), method.parent_service());
    let places = file.file_descriptor_proto().source_code_info.iter();
    let mut places = places.flat_map(|info| &info.location);
    let comment = places.find(|place| place.path == method.path());
    format!(
        "$each! {{ {route} {name}({request}) -> {response}, {module}_client::{service}Client, {comment:?} }}\n",
        name = method.name().to_snake_case(),
        request = method.input().name(),
        response = method.output().name(),
        module = service.name().to_snake_case(),
        service = service.name(),
        comment = comment.map_or("", |place| place.leading_comments()),
    )
}

fn path(method: &MethodDescriptor) -> String {
    format!("{}/{}", method.parent_service().full_name(), method.name())
}

fn is_stream(method: &MethodDescriptor) -> bool {
    method.is_client_streaming() || method.is_server_streaming()
}

/// The value of the option `method_rules` or `service_rules`.
struct RuleOptions(DynamicMessage);

impl RuleOptions {
    fn of(options: DynamicMessage, name: &str, api: &DescriptorPool) -> Result<Self, String> {
        let extension = api.get_extension_by_name(&format!("holdfast.v1.{name}"));
        let set = extension.filter(|extension| options.has_extension(extension));
        let rules = set.and_then(|extension| options.get_extension(&extension).as_message().cloned());
        rules
            .map(RuleOptions)
            .ok_or(format!("the option `({name})` is missing"))
    }

    fn field(&self, name: &str) -> Result<Value, String> {
        let value = self.0.get_field_by_name(name);
        let value = value.filter(|_| self.0.has_field_by_name(name));
        Ok(value.ok_or(format!("`{name}` is missing"))?.into_owned())
    }

    fn is_batchable(&self) -> bool {
        self.0.has_field_by_name("batchable")
    }

    fn number(&self, name: &str) -> Result<u32, String> {
        self.field(name)?.as_u32().ok_or(format!("`{name}` is no number"))
    }

    /// The name that prost gives to the value of an enum field.
    fn variant_name(&self, name: &str) -> Result<String, String> {
        let number = self.field(name)?.as_enum_number();
        let field = self.0.fields().find(|(field, _)| field.name() == name);
        let value = match (field.map(|(field, _)| field.kind()), number) {
            (Some(Kind::Enum(values)), Some(number)) => values.get_value(number),
            _ => None,
        };
        let value = value.ok_or(format!("`{name}` has an unknown value"))?;
        Ok(value.name()[name.len()..].to_upper_camel_case())
    }
}
