package tenancy

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"
)

// Root begins the ClientIDs and the topics of all tenants. It is below the prefix that has always
// been reserved for the broker, so no other client has such a name.
const Root = "$shoal/tenant/"

const maxName = 64

// Check returns an error unless name can be that of a tenant. Such a name is one level of a topic,
// without wildcards.
func Check(name string) error {
	if name == "" {
		return errors.New("the name of a tenant is empty")
	}
	if len(name) > maxName {
		return fmt.Errorf("the name of a tenant has %d bytes; use at most %d", len(name), maxName)
	}
	for i, r := range name {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			continue
		}
		if i == 0 || !strings.ContainsRune("-_.:@ ", r) || r == ' ' && i == len(name)-1 {
			return fmt.Errorf("%q is no name of a tenant: begin with a letter or a digit, go on with "+
				"these, spaces and - _ . : @, and do not end with a space", name)
		}
	}
	return nil
}

// Prefix returns how the ClientIDs and the topics of a tenant begin, or "" for no tenant.
func Prefix(tenant string) string {
	if tenant == "" {
		return ""
	}
	return Root + tenant + "/"
}

// Split returns the tenant of a ClientID or a topic, and the name within that tenant.
func Split(name string) (tenant, own string) {
	rest, ok := strings.CutPrefix(name, Root)
	if !ok {
		return "", name
	}
	tenant, own, ok = strings.Cut(rest, "/")
	if !ok || tenant == "" {
		return "", name
	}
	return tenant, own
}

// IsForeign reports whether a TopicName or a TopicFilter reaches into a tenant other than that of
// a client.
func IsForeign(topic, clientID string) bool {
	if !strings.HasPrefix(topic, Root) {
		return false
	}
	ofTopic, _ := Split(topic)
	ofClient, _ := Split(clientID)
	return ofClient == "" || ofClient != ofTopic
}

type forClientKey struct{}

// ForClient returns a context with which the program publishes the message of a tenant's client.
// The message loses its RETAIN flag if the tenant has no room to retain it.
func ForClient(ctx context.Context) context.Context {
	return context.WithValue(ctx, forClientKey{}, true)
}

// IsForClient reports whether ctx comes from ForClient.
func IsForClient(ctx context.Context) bool { return ctx.Value(forClientKey{}) != nil }
