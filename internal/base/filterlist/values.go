package filterlist

// Values is a topics.Index in the field of a struct. Each package that mentions the struct would
// compile a generic type there again, which takes half a second. An interface hides it.
type Values[V comparable] interface {
	Add(filter string, v V) (first bool)
	AddOwned(filter string, v V) (first bool)
	AppendMatches(dst []V, name string) []V
}
