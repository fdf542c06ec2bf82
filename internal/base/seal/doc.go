// Package seal encrypts secrets in the log, in snapshots and in backups, so that a copy of these
// files is useless without a key.
//
// A [Key] seals records with AES-256-GCM, using a random nonce and the record's name as additional
// data. Keys are numbered, so that a new key can be introduced while records sealed with an old key
// remain readable. A key is stored wrapped for the public key of each member that may use it
// ([Wrap], [Unwrap]).
//
// Invariants: errors never contain secrets. Data that was not written by this package or was
// modified since is rejected, and never partially decrypted.
package seal
