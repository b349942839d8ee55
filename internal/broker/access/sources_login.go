package access

// StoredLogin is what is stored of a Principal with a message that is published later.
type StoredLogin struct {
	Name, Realm, ClientID, MountPoint string
	// IsWhole is set if the Principal had nothing else, so that the Authenticator can decide by
	// these fields.
	IsWhole bool
}

// User is the argument of shoal.Broker.Revoke. Without a Tenant, it stands for the users with its
// Name in all tenants.
type User struct{ Tenant, Name string }

// Is reports whether u stands for a user of a tenant.
func (u User) Is(tenant, name string) bool {
	return u.Name == name && (u.Tenant == "" || u.Tenant == tenant)
}
