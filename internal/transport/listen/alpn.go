package listen

import (
	"crypto/tls"
	"slices"
)

// withALPN returns a copy of config for MQTT clients. A client may request the protocol by ALPN or
// not. The NextProtos of config are ignored, because a configuration that is shared with an HTTP
// server would refuse MQTT clients that request their protocol. The handshakes of the copy wait in
// a handshakeLine.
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
	find := func(h *tls.ClientHelloInfo) (*tls.Config, error) {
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
	line := newHandshakeLine()
	c := silent.Clone()
	c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		found, err := find(h)
		if below, ok := h.Conn.(hasRecords); ok && err == nil {
			below.recordState().greet() // after config, which may call LimitRecords
			err = line.enter(h, below.recordState())
		}
		return found, err
	}
	return c
}
