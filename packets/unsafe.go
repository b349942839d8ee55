package packets

import "unsafe"

// alias returns a string that shares the memory of b. This is the only use of package unsafe here.
// The string is valid as long as b does not change. For Publish.Decode, this is documented as until
// the body is reused. For Publish.Clone it is forever, because nothing else refers to the memory.
// The other packets only inspect such strings, and keep copies.
func alias(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	return unsafe.String(&b[0], len(b))
}
