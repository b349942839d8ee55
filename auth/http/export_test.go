package http

// NewWithDial lets a test reach its service in virtual time.
var NewWithDial = newWithDial
