package inspect

// Wiring describes what the program has given to the broker of this node.
type Wiring struct {
	Problems []string // of its services
}

// SetWiring must be called before the broker starts.
func (in *Inspector) SetWiring(describe func() Wiring) { in.describers.wiring = describe }

// addWiring adds to the answer of this node what follows from its Wiring.
func (in *Inspector) addWiring(a *statusAnswer) {
	w := in.describers.wiring()
	a.Problems = append(a.Problems, w.Problems...)
}
