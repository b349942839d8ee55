package revocation

import (
	"crypto/x509"
	"encoding/asn1"
	"slices"
)

// parseList is x509.ParseRevocationList, except that it also reads version 1. That is what
// "openssl ca -gencrl" writes unless its configuration has a crlnumber or extensions.
func parseList(der []byte) (*x509.RevocationList, error) {
	crl, err := x509.ParseRevocationList(der)
	if err == nil {
		return crl, nil
	}
	converted, signed := asVersion2(der)
	if converted == nil {
		return nil, err
	}
	crl, err = x509.ParseRevocationList(converted)
	if err != nil {
		return nil, err
	}
	crl.Raw, crl.RawTBSRevocationList = der, signed // the signature is that of the original
	return crl, nil
}

// asVersion2 adds the version, which is all that a list of version 1 lacks (RFC 5280, section 5.1).
// It also returns the signed part as it was. Both are nil if der is no such list.
func asVersion2(der []byte) (converted, signed []byte) {
	var list struct{ Signed, Algorithm, Signature asn1.RawValue }
	if _, err := asn1.Unmarshal(der, &list); err != nil || len(list.Signed.Bytes) == 0 ||
		list.Signed.Bytes[0] == asn1.TagInteger {
		return nil, nil
	}
	signed = list.Signed.FullBytes
	list.Signed.FullBytes = nil
	list.Signed.Bytes = slices.Concat([]byte{asn1.TagInteger, 1, 1}, list.Signed.Bytes)
	converted, err := asn1.Marshal(list)
	if err != nil {
		return nil, nil
	}
	return converted, signed
}
