package errs

import "fmt"

// Invalid returns an error with the text of err that also matches ErrInvalidArgument. It returns
// nil for nil.
func Invalid(err error) error {
	if err == nil {
		return nil
	}
	return invalid{err}
}

// Invalidf is fmt.Errorf for an error that matches ErrInvalidArgument.
func Invalidf(format string, args ...any) error { return invalid{fmt.Errorf(format, args...)} }

type invalid struct{ error }

func (e invalid) Unwrap() error      { return e.error }
func (invalid) Is(target error) bool { return target == ErrInvalidArgument }
