package listen

import (
	"crypto/tls"
	"slices"
)

// withALPN returns a copy of config for MQTT clients. A client may request the protocol by ALPN or
// not. The NextProtos of config are ignored, because a configuration that is shared with an HTTP
// server would refuse MQTT clients that request their protocol.
func withALPN(config *tls.Config, protocol string) *tls.Config {
	named, silent := config.Clone(), config.Clone()
	named.NextProtos = []string{protocol}
	silent.NextProtos = nil
	choose := func(h *tls.ClientHelloInfo) *tls.Config {
		if slices.Contains(h.SupportedProtos, protocol) {
			return named
		}
		return silent
	}
	c := silent.Clone()
	c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		if below, ok := h.Conn.(hasRecords); ok {
			defer below.recordState().greet() // after config, which may call LimitRecords
		}
		if config.GetConfigForClient == nil {
			return choose(h), nil
		}
		found, err := config.GetConfigForClient(h)
		if found == nil || err != nil {
			return choose(h), err
		}
		found = found.Clone()
		found.NextProtos = choose(h).NextProtos
		return found, nil
	}
	return c
}
