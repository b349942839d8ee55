package source

// CacheKeys returns the keys of all cached answers.
func (a *Authenticator) CacheKeys() (keys []string) {
	for key := range cachesOf(a).users.entries {
		keys = append(keys, key)
	}
	for key := range cachesOf(a).proofs.entries {
		keys = append(keys, key)
	}
	return keys
}

// CachedNames returns the number of names by which cached users are found.
func (a *Authenticator) CachedNames() int { return len(cachesOf(a).users.names) }
