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
