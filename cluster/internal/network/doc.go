// Package network connects the nodes of a cluster. Network is a small interface for packets,
// listeners and connections. Real uses the sockets of the operating system, and package
// cluster/clustertest/memnet implements it in memory, so that tests run the same code.
//
// TLS protects the connections between nodes. Both sides must show a
// certificate, and neither raft nor gRPC reads anything from a connection before that.
//
// The certificates are those of an authority ([Certificates]), or come from a secret that all
// nodes share ([Keyring]). HKDF derives two keys from a secret: one of AES for gossip, and one of
// Ed25519 for a self-signed certificate. TLS 1.3 proves that the other side has the private key of
// its certificate, so a node only compares the public key with those of its own secrets. Names and
// dates are not checked, and nothing expires.
package network
