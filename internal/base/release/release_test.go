package release

import "testing"

func TestNoBuildCallsItselfVersionZero(t *testing.T) {
	for recorded, want := range map[string]string{
		"":                                   "v" + Number,
		"(devel)":                            "v" + Number,
		"v0.0.0-00010101000000-000000000000": "v" + Number, // a replace directive
		"v0.0.0-20270109120000-abcdef+dirty": "v" + Number + "+git20270109120000.abcdef.dirty",
		"v1.2.3":                             "v1.2.3",
	} {
		if got := fromModule(recorded); got != want {
			t.Errorf("%q gives %q instead of %q", recorded, got, want)
		}
	}
}
