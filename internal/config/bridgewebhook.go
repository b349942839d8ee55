package config

import (
	"net/http"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/textfile"
)

// BridgeWebhook has the keys of the file for the bridge that sends messages and events to a URL.
type BridgeWebhook struct {
	URL         string   `key:"url" doc:"http or https URL for the requests"`
	Secret      string   `key:"secret" is:"secret" doc:"key with which requests are signed, in the header Shoal-Signature; if it is empty, they are not signed"`
	SecretFile  string   `key:"secret-file" is:"path" doc:"file with the secret"`
	Headers     []string `key:"headers" is:"secret" doc:"additional headers of each request, such as Authorization: Bearer ${TOKEN}"`
	HeadersFile string   `key:"headers-file" is:"path" doc:"file with more headers, one on each line"`

	Filters      []string `key:"filters" doc:"topic filters of the messages that are sent"`
	QoS          int      `key:"qos" default:"1" doc:"maximum QoS of the messages, 1 or 2"`
	Events       []string `key:"events" is:"word" doc:"events that are sent: connected, disconnected, subscribed, unsubscribed, session-ended (default: none)"`
	EventFilters []string `key:"event-filters" doc:"filters for the subscriptions whose events are sent (default: all)"`
	Spread       bool     `key:"spread" doc:"let all nodes send requests; the order is then kept per node"`

	Batch        int           `key:"batch" default:"100" doc:"maximum number of messages and events in a request"`
	BatchBytes   int           `key:"batch-bytes" default:"1048576" is:"bytes" doc:"maximum size of the payloads in a request in bytes"`
	Linger       time.Duration `key:"linger" default:"0s" doc:"how long a batch waits for more messages"`
	Timeout      time.Duration `key:"timeout" default:"10s" doc:"maximum duration of a request"`
	RetryFirst   time.Duration `key:"retry-first" default:"500ms" doc:"pause before a failed request is sent again; it doubles with each attempt"`
	RetryLongest time.Duration `key:"retry-longest" default:"30s" doc:"longest pause between two attempts"`

	TLSCA   string `key:"tls-ca" is:"path" doc:"certificates of the authorities that sign the server's certificate (default: those of the system)"`
	TLSCert string `key:"tls-cert" is:"path" doc:"client certificate of the bridge"`
	TLSKey  string `key:"tls-key" is:"path" doc:"key of the certificate"`
}

func (l *Loaded) bridgeWebhook() (*BridgeWebhook, error) {
	w := new(BridgeWebhook)
	v, err := l.readOther(l.BridgePath, w)
	if err != nil {
		return nil, err
	}
	v.secret("secret", &w.Secret, "secret-file", w.SecretFile)
	if w.HeadersFile != "" {
		more, err := textfile.Read(w.HeadersFile)
		if err != nil {
			v.bad("headers-file", "%v", err)
		}
		for line := range strings.Lines(more) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				w.Headers = append(w.Headers, line)
			}
		}
	}
	for i, line := range w.Headers {
		if name, _, ok := strings.Cut(line, ":"); !ok || name == "" {
			v.bad("headers", "header %d is not of the form \"Name: value\"", i+1)
		}
	}
	v.oneOf("qos", w.QoS, 1, 2)
	v.oneOf("batch", w.Batch, 1, 10_000)
	v.oneOf("batch-bytes", w.BatchBytes, 1, 64<<20)
	v.pair("tls-cert", w.TLSCert, "tls-key", w.TLSKey)
	return w, v.usageError()
}

// Header returns Headers as an http.Header.
func (w *BridgeWebhook) Header() http.Header {
	h := make(http.Header)
	for _, line := range w.Headers {
		name, value, _ := strings.Cut(line, ":") // it was checked
		h.Add(name, strings.TrimSpace(value))
	}
	return h
}
