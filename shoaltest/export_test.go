package shoaltest

// Certificate returns the default certificate with its key.
var Certificate = certificate
