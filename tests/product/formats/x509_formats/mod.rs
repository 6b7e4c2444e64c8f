//! Other implementations read what `conclave-x509` writes. No node runs. The keys here were made for these tests.

mod clients;
