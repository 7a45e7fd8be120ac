//! Platforms: operating system and CPU architecture of nodes and images.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A platform as in image manifests: `linux/arm/v7`, `linux/arm64/v8`, `linux/amd64`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Platform {
    pub os: String,
    pub arch: String,
    pub variant: Option<String>,
}

impl Platform {
    /// Converts the machine name from the engine or `uname`: `x86_64`, `armv7l`, `aarch64`, ….
    pub fn from_machine(os: &str, machine: &str) -> Platform {
        let (arch, variant) = match machine {
            "x86_64" | "amd64" => ("amd64", None),
            "aarch64" | "arm64" => ("arm64", Some("v8")),
            "armv8l" => ("arm", Some("v8")),
            "armv7l" | "armhf" => ("arm", Some("v7")),
            "armv6l" => ("arm", Some("v6")),
            "i386" | "i686" => ("386", None),
            "riscv64" => ("riscv64", None),
            other => (other, None),
        };
        Platform {
            os: os.to_owned(),
            arch: arch.to_owned(),
            variant: variant.map(str::to_owned),
        }
    }

    /// Returns the machine name, as `uname` prints it.
    pub fn machine(&self) -> &str {
        match (self.arch.as_str(), self.variant.as_deref()) {
            ("amd64", _) => "x86_64",
            ("arm64", _) => "aarch64",
            ("arm", Some("v8")) => "armv8l",
            ("arm", Some("v7")) => "armv7l",
            ("arm", Some("v6")) => "armv6l",
            ("386", _) => "i686",
            (other, _) => other,
        }
    }

    /// Drops a variant that makes no difference: `linux/arm64/v8` becomes `linux/arm64`.
    pub fn normalized(&self) -> Platform {
        let mut platform = self.clone();
        if platform.arch != "arm" {
            platform.variant = None;
        }
        platform
    }

    /// Whether a machine with this platform can run an image. ARM processors also run the images of
    /// older ones. Many Raspberry Pis have a 64-bit kernel with 32-bit programs.
    pub fn runs(&self, image: &Platform) -> bool {
        if self.os != image.os {
            return false;
        }

        match (self.arch.as_str(), image.arch.as_str()) {
            ("arm" | "arm64", "arm") => {
                // An unknown version on either side does not rule the image out.
                let needed = image.arm_version().unwrap_or(0);
                let supported = self.arm_version().unwrap_or(8);
                needed <= supported
            }
            ("amd64", "386") => true,
            (own, other) => own == other,
        }
    }

    /// Returns 7 for the variant `v7`.
    fn arm_version(&self) -> Option<u32> {
        let variant = self.variant.as_deref()?;
        let number = variant.strip_prefix('v')?;
        number.parse().ok()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{given}` is not a platform such as linux/amd64 or linux/arm/v7")]
pub struct BadPlatform {
    pub given: String,
}

impl FromStr for Platform {
    type Err = BadPlatform;
    fn from_str(text: &str) -> Result<Platform, BadPlatform> {
        let wrong = || BadPlatform {
            given: text.to_owned(),
        };
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let is_word = |word: &&str| !word.is_empty() && word.chars().all(is_allowed);

        let words: Vec<&str> = text.split('/').collect();
        let (os, arch, variant) = match words[..] {
            [os, arch] => (os, arch, None),
            [os, arch, variant] => (os, arch, Some(variant)),
            _ => return Err(wrong()),
        };
        if !words.iter().all(is_word) {
            return Err(wrong());
        }

        Ok(Platform {
            os: os.to_owned(),
            arch: arch.to_owned(),
            variant: variant.map(str::to_owned),
        })
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.arch)?;
        if let Some(variant) = &self.variant {
            write!(f, "/{variant}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_names_are_converted_back() {
        for machine in [
            "x86_64", "aarch64", "armv8l", "armv7l", "armv6l", "i686", "riscv64",
        ] {
            assert_eq!(Platform::from_machine("linux", machine).machine(), machine);
        }
    }

    #[test]
    fn newer_arm_processors_run_older_images() {
        for (machine, image, expected) in [
            ("linux/arm/v7", "linux/arm/v6", true),
            ("linux/arm/v7", "linux/arm", true),
            ("linux/arm/v6", "linux/arm/v7", false),
            ("linux/arm64/v8", "linux/arm/v7", true),
            ("linux/arm64/v8", "linux/arm64", true),
            ("linux/arm/v7", "linux/arm64", false),
            ("linux/amd64", "linux/arm64", false),
            ("linux/amd64", "windows/amd64", false),
        ] {
            let platform = |it: &str| it.parse::<Platform>().unwrap();
            assert_eq!(
                platform(machine).runs(&platform(image)),
                expected,
                "{machine} {image}"
            );
        }
    }

    #[test]
    fn printed_platforms_can_be_parsed() {
        for text in ["linux/amd64", "linux/arm/v7"] {
            assert_eq!(
                text.parse::<Platform>().map(|it| it.to_string()),
                Ok(text.to_owned())
            );
        }
        for text in ["", "linux", "linux/", "linux/arm/v7/x", "li nux/arm"] {
            assert!(text.parse::<Platform>().is_err(), "{text}");
        }
    }
}
