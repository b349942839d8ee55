package mosquittoconf

import "strings"

// settings are those keys of the server's file that a conversion writes, in their order there.
type settings struct {
	DataDir   string             `yaml:"data-dir"`
	Storage   string             `yaml:"storage,omitempty"`
	Restore   string             `yaml:"restore,omitempty"`
	Listeners []*listener        `yaml:"listeners"`
	Sources   map[string]source  `yaml:"sources,omitempty"`
	Bridges   map[string]*bridge `yaml:"bridges,omitempty"`
	Others    map[string]any     `yaml:",inline"`
}

// set sets one of the other keys, such as limits.in-flight.
func (s *settings) set(key string, value any) {
	if s.Others == nil {
		s.Others = make(map[string]any)
	}
	section := s.Others
	path := strings.Split(key, ".")
	for _, name := range path[:len(path)-1] {
		inner, ok := section[name].(map[string]any)
		if !ok {
			inner = make(map[string]any)
			section[name] = inner
		}
		section = inner
	}
	section[path[len(path)-1]] = value
}

type listener struct {
	Address        string      `yaml:"address"`
	Sources        []string    `yaml:"sources,flow"`
	MountPoint     string      `yaml:"mount-point,omitempty"`
	Connections    int64       `yaml:"connections,omitempty"`
	UserAsClientID bool        `yaml:"user-as-client-id,omitempty"`
	TrustedProxies []string    `yaml:"trusted-proxies,flow,omitempty"`
	TLS            listenerTLS `yaml:"tls,omitempty"`
}

type listenerTLS struct {
	ServerCert   string   `yaml:"server-cert,omitempty"`
	ServerKey    string   `yaml:"server-key,omitempty"`
	CACert       string   `yaml:"ca-cert,omitempty"`
	CRL          []string `yaml:"crl,omitempty"`
	MinVersion   string   `yaml:"min-version,omitempty"`
	CipherSuites []string `yaml:"cipher-suites,omitempty"`
}

type source struct {
	Type           string `yaml:"type"`
	PasswordFile   string `yaml:"password-file,omitempty"`
	UserFrom       string `yaml:"user-from,omitempty"`
	ACLFile        string `yaml:"acl-file,omitempty"`
	TrustUserNames bool   `yaml:"trust-user-names,omitempty"`
	AllowAnonymous bool   `yaml:"allow-anonymous,omitempty"`

	FirstUsers       []string `yaml:"first-users,omitempty"`
	FilterOnDelivery bool     `yaml:"filter-on-delivery,omitempty"`
}

type bridge struct {
	Type            string        `yaml:"type"`
	Addresses       []string      `yaml:"addresses"`
	ClientID        string        `yaml:"client-id"`
	UserName        string        `yaml:"user-name,omitempty"`
	Password        string        `yaml:"password,omitempty"`
	Version         string        `yaml:"version"`
	TryPrivate      bool          `yaml:"try-private,omitempty"`
	CleanStart      bool          `yaml:"clean-start,omitempty"`
	KeepAlive       string        `yaml:"keep-alive"`
	SessionExpiry   string        `yaml:"session-expiry,omitempty"`
	StateTopic      string        `yaml:"state-topic,omitempty"`
	LocalStateTopic string        `yaml:"local-state-topic,omitempty"`
	CA              string        `yaml:"tls-ca,omitempty"`
	Cert            string        `yaml:"tls-cert,omitempty"`
	Key             string        `yaml:"tls-key,omitempty"`
	CommonName      bool          `yaml:"tls-common-name,omitempty"`
	ALPN            string        `yaml:"tls-alpn,omitempty"`
	Topics          []bridgeTopic `yaml:"topics"`
}

type bridgeTopic struct {
	Filter       string `yaml:"filter"`
	Direction    string `yaml:"direction"`
	QoS          int    `yaml:"qos"`
	LocalPrefix  string `yaml:"local-prefix,omitempty"`
	RemotePrefix string `yaml:"remote-prefix,omitempty"`
}
