package inventory

// Extension gives the broker and package admin the internal part of a hook that embeds it. Like a
// Handle, it has no exported method.
type Extension struct{ part any }

// NewExtension returns the Extension for such a part.
func NewExtension(part any) Extension { return Extension{part} }

func (x *Extension) internalPart() any { return x.part }

// ExtensionOf returns the argument of NewExtension, or nil if a hook embeds no Extension.
func ExtensionOf(hook any) any {
	if x, ok := hook.(interface{ internalPart() any }); ok {
		return x.internalPart()
	}
	return nil
}
