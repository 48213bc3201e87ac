//! Kerberos authentication (SASL GSSAPI) for Quorate servers and clients.
