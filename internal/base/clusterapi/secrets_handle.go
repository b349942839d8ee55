package clusterapi

// SecretsHandle gives the fingerprints of the public type that embeds it to SecretsOf, without an
// exported method.
type SecretsHandle struct{ fingerprints func() []string }

// NewSecretsHandle returns the SecretsHandle for a function that returns the fingerprints of the
// present secrets.
func NewSecretsHandle(fingerprints func() []string) SecretsHandle {
	return SecretsHandle{fingerprints}
}

func (h *SecretsHandle) secretsHandle() *SecretsHandle { return h }

// SecretsOf returns the function of a value that embeds a SecretsHandle, and otherwise nil.
func SecretsOf(v any) (fingerprints func() []string) {
	h, ok := v.(interface{ secretsHandle() *SecretsHandle })
	if !ok {
		return nil
	}
	return h.secretsHandle().fingerprints
}
