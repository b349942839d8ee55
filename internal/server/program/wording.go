package program

import (
	"context"
	"log/slog"
	"net/url"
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

// rewording is a handler that changes messages with reword.
type rewording struct{ slog.Handler }

// Handle implements slog.Handler.
func (h rewording) Handle(ctx context.Context, r slog.Record) error {
	reword(&r)
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h rewording) WithAttrs(attrs []slog.Attr) slog.Handler {
	return rewording{h.Handler.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (h rewording) WithGroup(name string) slog.Handler {
	return rewording{h.Handler.WithGroup(name)}
}

// settingNames are the flags and keys of the program for the settings that remedies name.
var settingNames = map[string]string{
	"Join": "-members", "Bootstrap": "-raft-bootstrap", "ExpectNodes": "-raft-expect",
	"GossipPort": "-gossip-port", "GossipKeys": "cluster.gossip-key-file", "Dir": "-data-dir",
	"WithTableLimit": "limits.table-bytes", "TLSCommonName": "tls-common-name",
	"WithStorage": "-storage", "Secrets": "cluster.secret", "TLS": "cluster.tls",
}

// SettingName implements setting.Namer.
func (rewording) SettingName(name string) string { return settingNames[name] }

// SettingName implements setting.Namer.
func (between) SettingName(name string) string { return settingNames[name] }

// reword applies wordings to r, and replaces the URL of a listener by its protocol.
func reword(r *slog.Record) {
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
			said.AddAttrs(a)
		}
		return true
	})
	*r = said
}

// protocol returns an attribute with the protocol in the URL of a listener.
func protocol(listener string) slog.Attr {
	u, err := url.Parse(listener)
	if err != nil || u.Scheme == "" {
		return slog.String("listener", listener)
	}
	return slog.String("protocol", u.Scheme)
}
