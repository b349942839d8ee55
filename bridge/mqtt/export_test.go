package mqtt

// ProxyFor returns the URL of the proxy for an address, or "".
func ProxyFor(address, setting string) (string, error) {
	e, err := parseAddress(address)
	if err != nil {
		return "", err
	}
	u, err := proxyFor(e, setting)
	if u == nil {
		return "", err
	}
	return u.String(), err
}
