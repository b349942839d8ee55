package jwt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/MicahParks/jwkset"

	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/access"
)

const (
	// between is the minimum time between two requests because of unknown key IDs.
	between  = 10 * time.Second
	again    = time.Second // after a failure
	largest  = 1 << 20     // bytes
	fetching = 10 * time.Second
	mostKeys = 100
	// grace is for how long after the start of a request logins wait for it while there are keys.
	grace = time.Second
)

// keySet is a JWK set that is fetched from a URL.
type keySet struct {
	url           string
	refresh, keep time.Duration
	client        *http.Client
	removed       func() // called when a key was removed from the set
	life          context.Context
	cancel        context.CancelFunc
	fetches       sync.WaitGroup

	mu      sync.Mutex // guards the fields below; held only for a short time
	keys    []verifier
	fetched time.Time     // the time at which keys were fetched
	tried   time.Time     // the start of the last attempt
	attempt chan struct{} // closed at the end of the current attempt; nil if there is none
	err     error         // the error of the last attempt
	closed  bool
}

func newKeySet(cfg *Config) *keySet {
	tr := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: cfg.TLS, ForceAttemptHTTP2: true,
		DialContext: (&net.Dialer{Timeout: fetching}).DialContext, DisableKeepAlives: true,
	}
	s := &keySet{
		url: cfg.JWKS, refresh: cfg.Refresh, keep: cfg.KeepKeys,
		client: &http.Client{Transport: tr},
	}
	s.life, s.cancel = context.WithCancel(context.Background())
	return s
}

func (s *keySet) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel()
	s.fetches.Wait()
}

// get returns the keys. It fetches them again if they are older than age, or if none of them is
// wanted. While the known keys may be used, it waits only briefly for new ones, and never fails in
// a way that counts as an outage, since any client can send an unknown key ID.
func (s *keySet) get(ctx context.Context, age time.Duration,
	wanted func([]verifier) bool,
) ([]verifier, error) {
	s.mu.Lock()
	now := time.Now()
	if keys := s.keys; now.Sub(s.fetched) < age &&
		(wanted(keys) || now.Sub(s.tried) < between) {
		s.mu.Unlock()
		return keys, nil
	}
	wait := min(between, s.refresh)
	if s.err != nil {
		wait = again
	}
	if s.attempt == nil && !s.closed && now.Sub(s.tried) >= wait {
		s.tried = now
		s.attempt = make(chan struct{})
		s.fetches.Add(1)
		go s.fetch(s.attempt)
	}
	attempt := s.attempt
	var late <-chan time.Time
	if s.usable() {
		wait := grace - now.Sub(s.tried)
		if deadline, ok := ctx.Deadline(); ok {
			wait = min(wait, deadline.Sub(now)/2)
		}
		if s.err != nil && wanted(s.keys) {
			wait = 0
		}
		late = time.After(wait)
	}
	s.mu.Unlock()
	pending := false
	if attempt != nil {
		select {
		case <-attempt:
		case <-late:
			pending = true
		case <-ctx.Done():
			return nil, fmt.Errorf("jwt: %s: %w", redact.URL(s.url), context.Cause(ctx))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case pending && !wanted(s.keys):
		return nil, fmt.Errorf("%w: jwt: the key is unknown, and %s has not answered yet",
			source.ErrRejected, redact.URL(s.url))
	case pending, s.usable(), s.keys != nil && s.err == nil:
		return s.keys, nil
	}
	return nil, fmt.Errorf("jwt: %s: %w", redact.URL(s.url), s.err)
}

// failure returns the error of the last attempt to fetch the set, if that was recent.
func (s *keySet) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil || time.Since(s.tried) > access.FailureLasts {
		return nil
	}
	return fmt.Errorf("jwt: %s: %w", redact.URL(s.url), s.err)
}

// usable reports whether there are keys that may be used while the set cannot be fetched.
func (s *keySet) usable() bool { return s.keys != nil && time.Since(s.fetched) < s.keep }

func (s *keySet) fetch(done chan struct{}) {
	defer s.fetches.Done()
	ctx, cancel := context.WithTimeout(s.life, fetching)
	defer cancel()
	keys, err := s.download(ctx)
	s.mu.Lock()
	removed := false
	s.err = err
	if err == nil {
		for i := range s.keys {
			removed = removed || !slices.ContainsFunc(keys, s.keys[i].is)
		}
		s.keys = keys
		s.fetched = time.Now()
	}
	s.attempt = nil
	s.mu.Unlock()
	close(done)
	if removed {
		s.removed()
	}
}

func (s *keySet) download(ctx context.Context) ([]verifier, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url, http.NoBody)
	if err != nil {
		return nil, err
	}
	answer, err := s.client.Do(r)
	if err != nil {
		return nil, errors.Unwrap(err) // err itself contains the URL
	}
	defer func() { _ = answer.Body.Close() }() // errors do not matter after reading
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("unexpected status %s", answer.Status)
	}
	body, err := io.ReadAll(io.LimitReader(answer.Body, largest))
	if err != nil {
		return nil, err
	}
	return parseKeySet(body)
}

// parseKeySet returns the keys in a JWK set that can verify signatures, and ignores all others.
func parseKeySet(body []byte) ([]verifier, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(body, &set); err != nil {
		return nil, fmt.Errorf("it is no JWK set: %w", err)
	}
	var keys []verifier
	for _, entry := range set.Keys {
		var m jwkset.JWKMarshal
		if json.Unmarshal(entry, &m) != nil || m.USE != "" && m.USE != jwkset.UseSig ||
			len(keys) == mostKeys {
			continue
		}
		// The set is trusted because of its URL, so certificates and key_ops do not matter. The
		// library would refuse the key if they are not exactly as in RFC 7517.
		m.KEYOPS = nil
		m.X5C = nil
		m.X5T = ""
		m.X5TS256 = ""
		m.X5U = ""
		k, err := jwkset.NewJWKFromMarshal(m, jwkset.JWKReadOptions{})
		if err != nil {
			continue // the key is invalid or of an unknown type
		}
		kind, err := typeOf(k.Key())
		if err != nil || algorithms[kind] == nil || kind == "HMAC" {
			continue
		}
		keys = append(keys, verifier{id: m.KID, alg: m.ALG.String(), kind: kind, key: k.Key()})
	}
	if len(keys) == 0 {
		return nil, errNoKeys
	}
	return keys, nil
}
