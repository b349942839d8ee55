package network

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"math/big"
	"slices"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// Keys are the keys of a list of secrets. They never change.
type Keys struct {
	// Gossip has a key for each secret.
	Gossip [][]byte
	// Fingerprints name the secrets in the log. They do not reveal them.
	Fingerprints []string
	// AcceptsPlain is set if the list has clusterapi.NoSecret, and SendsPlain if it starts with it.
	AcceptsPlain, SendsPlain bool

	certificate tls.Certificate // of the first secret
	public      []string        // the public key of each secret
}

// Derive returns the keys of a list that has passed clusterapi.CheckSecret.
func Derive(list []string) (*Keys, error) {
	k := &Keys{
		AcceptsPlain: slices.Contains(list, clusterapi.NoSecret),
		SendsPlain:   list[0] == clusterapi.NoSecret,
	}
	for _, secret := range list {
		if secret == clusterapi.NoSecret {
			k.Fingerprints = append(k.Fingerprints, secret)
			continue
		}
		all, err := hkdf.Key(sha256.New, []byte(secret), nil, "shoal cluster 1", 32+32+4)
		if err != nil {
			return nil, err
		}
		gossip := all[:32:32]
		private := ed25519.NewKeyFromSeed(all[32:64])
		fingerprint := all[64:]
		k.Gossip = append(k.Gossip, gossip)
		k.public = append(k.public, string(private[ed25519.SeedSize:]))
		k.Fingerprints = append(k.Fingerprints, hex.EncodeToString(fingerprint))
		if len(k.public) > 1 {
			continue
		}
		template := &x509.Certificate{SerialNumber: big.NewInt(1)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(),
			private)
		if err != nil {
			return nil, err
		}
		k.certificate = tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
	}
	return k, nil
}

// accept reports whether the other side of a connection has shown the key of one of the secrets.
func (k *Keys) accept(state tls.ConnectionState) bool {
	if len(state.PeerCertificates) == 0 {
		return false
	}
	public, _ := state.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	return slices.Contains(k.public, string(public))
}
