//! The security options of a container as Docker's `Privileges`.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

pub const SELINUX_FIELDS: [&str; 4] = ["User", "Role", "Type", "Level"];

/// Returns `None` if no option has a form in `Privileges`.
pub fn privileges(options: &[String]) -> Option<Value> {
    let mut privileges = Value::Null;

    for option in options {
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", "" | "true") => privileges["NoNewPrivileges"] = true.into(),
            ("apparmor", "unconfined") => privileges["AppArmor"] = json!({ "Mode": "disabled" }),
            ("seccomp", "unconfined") => privileges["Seccomp"] = json!({ "Mode": "unconfined" }),
            ("seccomp", profile) if profile.trim_start().starts_with('{') => {
                let profile = BASE64_STANDARD.encode(profile);
                privileges["Seccomp"] = json!({ "Mode": "custom", "Profile": profile });
            }
            ("label", "disable") => privileges["SELinuxContext"]["Disable"] = true.into(),
            ("label", label) => {
                let (name, value) = label.split_once(':').unwrap_or_default();
                if let Some(key) = SELINUX_FIELDS
                    .iter()
                    .find(|it| it.eq_ignore_ascii_case(name))
                {
                    privileges["SELinuxContext"][key] = value.into();
                }
            }
            _ => {}
        }
    }
    (!privileges.is_null()).then_some(privileges)
}
