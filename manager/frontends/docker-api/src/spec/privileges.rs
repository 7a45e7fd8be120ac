//! Docker's `Privileges`, which skep stores as the security options of the container.

use crate::fields::{Fields, Read, invalid};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::docker_json::{SELINUX_FIELDS, privileges};

/// Replaces the options that `Privileges` can express, unless they have the same meaning.
pub(super) fn read(given: Fields<'_>, options: &mut Vec<String>) -> Read<()> {
    given.refuse("CredentialSpec", "it only applies to Windows containers")?;

    let is_known_to_client = |option: &String| {
        let is_expressible = privileges(std::slice::from_ref(option)).is_some();
        let has_all_fields = ["NoNewPrivileges", "AppArmor", "Seccomp"]
            .iter()
            .any(|it| given.can_have(it, 44));
        is_expressible && (option.starts_with("label") || has_all_fields)
    };

    let mut updated = options.clone();
    updated.retain(|it| !is_known_to_client(it));
    updated.extend(options_of(given)?);

    if privileges(&updated) != privileges(options) {
        *options = updated;
    }
    Ok(())
}

fn options_of(given: Fields<'_>) -> Read<Vec<String>> {
    let mut options = Vec::new();

    let selinux = given.section("SELinuxContext")?;
    if selinux.get("Disable")? {
        options.push("label=disable".to_owned());
    }
    for key in SELINUX_FIELDS {
        if let Some(value) = selinux.non_empty::<String>(key)? {
            options.push(format!("label={}:{value}", key.to_lowercase()));
        }
    }

    if given.get("NoNewPrivileges")? {
        options.push("no-new-privileges".to_owned());
    }
    if given.section("AppArmor")?.get::<String>("Mode")? == "disabled" {
        options.push("apparmor=unconfined".to_owned());
    }

    let seccomp = given.section("Seccomp")?;
    match seccomp.get::<String>("Mode")?.as_str() {
        "unconfined" => options.push("seccomp=unconfined".to_owned()),
        "custom" => {
            let profile = BASE64_STANDARD.decode(seccomp.get::<String>("Profile")?);
            let profile = profile.map_err(|it| invalid("Profile", it))?;
            options.push(format!("seccomp={}", String::from_utf8_lossy(&profile)));
        }
        _ => {}
    }
    Ok(options)
}
