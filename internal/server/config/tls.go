package config

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/transport/listen"
)

// OrElse returns the settings of a listener. One without a certificate of its own has those of
// general, except for the versions, cipher suites and record size that it sets.
func (t TLS) OrElse(general TLS) TLS {
	if t.ServerCert != "" {
		return t
	}
	general.MinVersion = cmp.Or(t.MinVersion, general.MinVersion)
	general.MaxVersion = cmp.Or(t.MaxVersion, general.MaxVersion)
	general.RecordSize = cmp.Or(t.RecordSize, general.RecordSize)
	if len(t.CipherSuites) > 0 {
		general.CipherSuites = t.CipherSuites
	}
	return general
}

// Handshake returns the versions and the cipher suites of settings that have been checked. Zero
// values mean the defaults.
func (t *TLS) Handshake() (minVersion, maxVersion uint16, suites []uint16) {
	suites, _ = parseSuites(t.CipherSuites)
	return tlsVersion(t.MinVersion), tlsVersion(t.MaxVersion), suites
}

// handshakeKey returns one of the keys of OrElse that is set, or "".
func (t *TLS) handshakeKey() string {
	switch {
	case t.MinVersion != "":
		return "min-version"
	case t.MaxVersion != "":
		return "max-version"
	case len(t.CipherSuites) > 0:
		return "cipher-suites"
	case t.RecordSize != 0:
		return "record-size"
	}
	return ""
}

// handshakes checks the versions, cipher suites and record sizes of all listeners.
func (v *validator) handshakes() {
	general := v.l.MQTT.TLS
	v.handshake("mqtt.tls", &general)
	if key := general.handshakeKey(); key != "" && general.ServerCert == "" {
		v.bad("mqtt.tls."+key, "it requires server-cert, which is missing")
	}
	for i, l := range v.l.Listeners {
		path := fmt.Sprintf("listeners[%d].tls", i)
		key := l.TLS.handshakeKey()
		switch scheme, _, _ := strings.Cut(l.Address, "://"); {
		case key == "":
		case scheme != "tls" && scheme != "wss":
			v.bad(path+"."+key, "it has no effect on %s://; write tls:// or wss://, or remove it", scheme)
		default:
			v.handshake(path, new(l.TLS.OrElse(general)))
		}
	}
}

func (v *validator) handshake(path string, t *TLS) {
	for key, name := range map[string]string{"min": t.MinVersion, "max": t.MaxVersion} {
		if name != "" && tlsVersion(name) == 0 {
			v.bad(path+"."+key+"-version", "%q is no version of TLS; write 1.0, 1.1, 1.2 or 1.3", name)
		}
	}
	lowest := cmp.Or(tlsVersion(t.MinVersion), tls.VersionTLS12)
	highest := tlsVersion(t.MaxVersion)
	if highest != 0 && highest < lowest {
		v.bad(path+".max-version", "it is below min-version, %s; change one of them",
			tls.VersionName(lowest))
	}
	if suites, err := parseSuites(t.CipherSuites); err != nil {
		v.bad(path+".cipher-suites", "%v", err)
	} else if len(suites) > 0 && lowest == tls.VersionTLS13 {
		v.bad(path+".cipher-suites", "they have no effect with min-version 1.3; remove one of the two")
	}
	if n := t.RecordSize; n != 0 && (n < listen.MinRecordSize || n > listen.MaxRecordSize) {
		v.bad(path+".record-size", "%d is not from %d to %d; try 512 or 1024", n,
			listen.MinRecordSize, listen.MaxRecordSize)
	}
}

// tlsVersion returns the version for a name such as 1.2, or tlsv1.2 as in mosquitto. It returns 0
// for other names.
func tlsVersion(name string) uint16 {
	return map[string]uint16{
		"1": tls.VersionTLS10, "1.0": tls.VersionTLS10, "1.1": tls.VersionTLS11,
		"1.2": tls.VersionTLS12, "1.3": tls.VersionTLS13,
	}[strings.TrimLeft(strings.TrimPrefix(name, "tls"), "v ")]
}

// parseSuites returns the suites with the given names. An element may have several, separated by
// colons as in mosquitto.
func parseSuites(names []string) (ids []uint16, err error) {
	all := slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites())
	isTLS13 := func(s *tls.CipherSuite) bool { return s.SupportedVersions[0] == tls.VersionTLS13 }
	for name := range strings.FieldsFuncSeq(strings.Join(names, ":"), func(r rune) bool {
		return r == ':' || r == ' '
	}) {
		before := len(ids)
		for _, s := range all {
			switch {
			case strings.EqualFold(name, s.Name) && isTLS13(s):
				return nil, fmt.Errorf("%s is a suite of TLS 1.3, which cannot be chosen; remove it", name)
			case isTLS13(s):
			case strings.EqualFold(name, s.Name), strings.EqualFold(name, openSSLName(s.Name)),
				strings.EqualFold(name, "default") && !s.Insecure:
				ids = append(ids, s.ID)
			}
		}
		if len(ids) == before {
			var known []string
			for _, s := range slices.DeleteFunc(all, isTLS13) {
				known = append(known, openSSLName(s.Name))
			}
			return nil, fmt.Errorf("there is no suite %q; there are default, %s", name,
				strings.Join(known, ", "))
		}
	}
	return ids, nil
}

// openSSLName converts a name of IANA, for the suites that package tls has.
var openSSLName = strings.NewReplacer(
	"TLS_RSA_WITH_", "", "TLS_", "", "WITH_", "", "3DES_EDE_CBC", "DES-CBC3", "AES_", "AES",
	"CBC_", "", "RC4_128", "RC4", "POLY1305_SHA256", "POLY1305", "_", "-",
).Replace
