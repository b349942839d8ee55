package naming

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/shoalmq/shoal/topics"
)

// TenantRoot starts the ClientIDs and the topics of all tenants. It is below the prefix that has
// always been reserved for the broker, so no other client has such a name.
const TenantRoot = "$shoal/tenant/"

const maxTenantName = 64

// CheckTenant returns an error unless name can be that of a tenant. Such a name is one level of a
// topic, without wildcards.
func CheckTenant(name string) error {
	if name == "" {
		return errors.New("the name of a tenant is empty")
	}
	if len(name) > maxTenantName {
		return fmt.Errorf("the name of a tenant has %d bytes; use at most %d", len(name), maxTenantName)
	}
	for i, r := range name {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			continue
		}
		if i == 0 || !strings.ContainsRune("-_.:@ ", r) || r == ' ' && i == len(name)-1 {
			return fmt.Errorf("%q is not a valid tenant name: start with a letter or a digit, go on with "+
				"these, spaces and - _ . : @, and do not end with a space", name)
		}
	}
	return nil
}

// TenantPrefix returns how the ClientIDs and the topics of a tenant start, or "" for no tenant.
func TenantPrefix(tenant string) string {
	if tenant == "" {
		return ""
	}
	return TenantRoot + tenant + "/"
}

// SplitTenant returns the tenant of a ClientID or a topic, and the name within that tenant.
func SplitTenant(name string) (tenant, own string) {
	rest, ok := strings.CutPrefix(name, TenantRoot)
	if !ok {
		return "", name
	}
	tenant, own, ok = strings.Cut(rest, "/")
	if !ok || tenant == "" {
		return "", name
	}
	return tenant, own
}

// isOfOtherTenant reports whether a TopicName or a TopicFilter reaches into a tenant other than
// that of a client.
func isOfOtherTenant(topic, clientID string) bool {
	if !strings.HasPrefix(topic, TenantRoot) {
		return false
	}
	ofTopic, _ := SplitTenant(topic)
	ofClient, _ := SplitTenant(clientID)
	return ofClient == "" || ofClient != ofTopic
}

// CheckMountPoint returns an error unless mount is empty, or a TopicName that does not start with
// "$".
func CheckMountPoint(mount string) error {
	if mount == "" {
		return nil
	}
	if strings.HasPrefix(mount, "$") {
		return errors.New(`a mount point must not start with "$", which is for topics of the server`)
	}
	if err := topics.ValidateName(mount); err != nil {
		return fmt.Errorf("a mount point is the start of topic names: %w", err)
	}
	return nil
}
