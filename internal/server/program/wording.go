package program

import (
	"context"
	"log/slog"
	"net/url"
	"slices"
)

// wordings maps messages of the broker and the cluster to those that comqtt logs for the same
// events. Other messages are not changed.
var wordings = map[string]struct {
	message string
	hidden  string // the key of an attribute that is omitted
}{
	"listening":            {message: "attached listener"},
	"leader changed":       {message: "found leader"},
	"node joined":          {message: "node joined", hidden: "incarnation"},
	"node lost":            {message: "node lost", hidden: "incarnation"},
	"node left":            {message: "node left", hidden: "incarnation"},
	"node found":           {message: "node found", hidden: "incarnation"},
	"cluster node started": {message: "cluster node created"},
}

// rewording is a handler that changes messages with reword, and masks the values of variables in
// errors, and in all that a bridge logs.
type rewording struct {
	slog.Handler
	*masks
	ofBridge bool
}

// Handle implements slog.Handler.
func (h rewording) Handle(ctx context.Context, r slog.Record) error {
	h.reword(&r)
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h rewording) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.Handler = h.Handler.WithAttrs(attrs)
	if slices.ContainsFunc(attrs, func(a slog.Attr) bool { return a.Key == "bridge" }) {
		h.ofBridge = true
	}
	return h
}

// WithGroup implements slog.Handler.
func (h rewording) WithGroup(name string) slog.Handler {
	h.Handler = h.Handler.WithGroup(name)
	return h
}

// settingNames are the flags and keys of the program for the settings that remedies name.
var settingNames = map[string]string{
	"Join": "-members", "Bootstrap": "-raft-bootstrap", "ExpectNodes": "-raft-expect",
	"GossipPort": "-gossip-port", "GossipKeys": "cluster.gossip-key-file", "Dir": "-data-dir",
	"WithMemoryLimit": "limits.memory",
	"WithTableLimit":  "limits.table-bytes", "TLSCommonName": "tls-common-name",
	"WithStorage": "-storage", "Secrets": "cluster.secret", "TLS": "cluster.tls",
	"BindIP": "-bind-ip", "WithClusterName": "cluster.name", "WithPrefix": "redis.prefix",
	"Audience": "audience",
}

// SettingName implements setting.Namer.
func (rewording) SettingName(name string) string { return settingNames[name] }

// SettingName implements setting.Namer.
func (between) SettingName(name string) string { return settingNames[name] }

// reword applies wordings to r, and replaces the URL of a listener by its protocol.
func (h rewording) reword(r *slog.Record) {
	w, ok := wordings[r.Message]
	if !ok {
		w.message = r.Message
	}
	said := slog.NewRecord(r.Time, r.Level, w.message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		switch {
		case a.Key == "listener":
			said.AddAttrs(protocol(a.Value.String()))
		case a.Key != w.hidden || w.hidden == "":
			said.AddAttrs(h.masked(a))
		}
		return true
	})
	*r = said
}

func (h rewording) masked(a slog.Attr) slog.Attr {
	if !h.ofBridge && a.Key != "error" && a.Key != "source" {
		return a
	}
	text := a.Value.Resolve().String()
	if masked := h.Mask(text); masked != text {
		return slog.String(a.Key, masked)
	}
	return a
}

// protocol returns an attribute with the protocol in the URL of a listener.
func protocol(listener string) slog.Attr {
	u, err := url.Parse(listener)
	if err != nil || u.Scheme == "" {
		return slog.String("listener", listener)
	}
	return slog.String("protocol", u.Scheme)
}
