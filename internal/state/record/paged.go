package record

import (
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// AppendPaged appends the description of entries that are not in memory. Paged.Listed is written
// like a group without a name.
func AppendPaged(b []byte, p *session.Paged) []byte {
	b = appendSize(codec.AppendUint(codec.AppendUint(b, p.From), p.Through), p.Size)
	b = codec.AppendUint(codec.AppendUint(b, uint64(p.FirstExpiry)), uint64(p.ArrivedAt))
	if p.Listed > 0 {
		b = codec.AppendUint(b, uint64(len(p.Groups))+1)
		b = appendSize(codec.AppendString(b, ""), session.Size{Bytes: p.Listed})
	} else {
		b = codec.AppendUint(b, uint64(len(p.Groups)))
	}
	for _, group := range slices.Sorted(maps.Keys(p.Groups)) {
		b = appendSize(codec.AppendString(b, group), p.Groups[group])
	}
	return b
}

// ReadPaged reads what AppendPaged wrote.
func ReadPaged(r *codec.Reader) session.Paged {
	p := session.Paged{From: r.Uint(), Through: r.Uint(), Size: readSize(r)}
	p.FirstExpiry, p.ArrivedAt = int64(r.Uint()), int64(r.Uint())
	for range r.Count() {
		group, size := r.String(), readSize(r)
		if group == "" {
			p.Listed = size.Bytes
			continue
		}
		if p.Groups == nil {
			p.Groups = make(map[string]session.Size)
		}
		p.Groups[group] = size
	}
	return p
}

func appendSize(b []byte, s session.Size) []byte {
	return codec.AppendUint(codec.AppendUint(b, uint64(s.Len)), uint64(s.Bytes))
}

func readSize(r *codec.Reader) session.Size {
	return session.Size{Len: int(r.Uint()), Bytes: int(r.Uint())}
}
