//! Replaces `kerberos.rs` in a build without the `kerberos` feature, where configuring Kerberos stops startup.

use super::error::ConfigError;
use super::jaas_file;
use super::raw::RawSettings;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KerberosConfig {}

impl KerberosConfig {
    pub(super) fn new(set: &mut RawSettings) -> Result<Option<Self>, ConfigError> {
        match jaas_file::kerberos_module(set)? {
            None => Ok(None),
            Some(_) => Err(set.place(jaas_file::KEY).invalid(
                "the file configures Kerberos, but this build lacks it: enable the kerberos feature of quorate-server",
            )),
        }
    }

    pub(crate) fn could_authenticate(&self, _user: &str) -> bool {
        match *self {}
    }
}
