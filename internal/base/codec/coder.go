package codec

// Coder appends fields to Buf, or reads them if it has a Reader. So one list of the fields serves
// both directions.
type Coder struct {
	Buf    []byte
	Reader *Reader
}

// Flags codes up to eight fields in one byte.
func (c *Coder) Flags(fields ...*bool) {
	var bits byte
	if c.Reader != nil {
		bits = c.Reader.Byte()
		for i, field := range fields {
			*field = bits>>i&1 != 0
		}
		return
	}
	if len(fields) > 8 {
		panic("codec: more flags than a byte has bits")
	}
	for i, field := range fields {
		if *field {
			bits |= 1 << i
		}
	}
	c.Buf = append(c.Buf, bits)
}

// Strings codes fields behind their lengths. Reading copies them.
func (c *Coder) Strings(fields ...*string) {
	for _, field := range fields {
		if c.Reader == nil {
			c.Buf = AppendString(c.Buf, *field)
		} else {
			*field = c.Reader.String()
		}
	}
}

// Has codes whether an optional part follows, and returns that. Only writing uses the argument.
func (c *Coder) Has(present bool) bool {
	c.Flags(&present)
	return present
}

// Pointer is Has for a part behind a pointer. Reading allocates the part.
func Pointer[T any](c *Coder, p **T) bool {
	present := c.Has(*p != nil)
	if present && *p == nil {
		*p = new(T)
	}
	return present
}

// Number is a type that Numbers codes.
type Number interface {
	~uint8 | ~uint16 | ~uint32 | ~uint64 | ~int | ~int64
}

// Numbers codes fields as varints.
func Numbers[T Number](c *Coder, fields ...*T) {
	for _, field := range fields {
		if c.Reader == nil {
			c.Buf = AppendUint(c.Buf, uint64(*field))
		} else {
			*field = T(c.Reader.Uint())
		}
	}
}

// List codes numbers behind their count.
func List[T Number](c *Coder, list *[]T) {
	if c.Reader == nil {
		c.Buf = AppendUint(c.Buf, uint64(len(*list)))
	} else if n := c.Reader.Count(); n > 0 {
		*list = make([]T, n)
	}
	for i := range *list {
		Numbers(c, &(*list)[i])
	}
}
