package errs

import "github.com/shoalmq/shoal/packets"

// AllowedCode returns code, or the most similar one that packets of type t may have.
func AllowedCode(code packets.ReasonCode, t packets.Type) packets.ReasonCode {
	if code.AllowedIn(t) {
		return code
	}
	near := packets.ImplementationSpecificError
	switch code {
	case packets.Banned:
		near = packets.NotAuthorized
		if t == packets.TypeDisconnect {
			near = packets.AdministrativeAction
		}
	case packets.BadUserNameOrPassword, packets.BadAuthenticationMethod,
		packets.ClientIdentifierNotValid:
		near = packets.NotAuthorized
	case packets.MessageRateTooHigh, packets.ReceiveMaximumExceeded, packets.PacketTooLarge,
		packets.ConnectionRateExceeded:
		near = packets.QuotaExceeded
	case packets.ServerUnavailable, packets.ServerShuttingDown, packets.ServerBusy:
		near = packets.ServerUnavailable
		if t == packets.TypeDisconnect {
			near = packets.ServerBusy
		}
	case packets.TopicFilterInvalid, packets.TopicNameInvalid:
		near = packets.TopicNameInvalid
		if t == packets.TypeSubAck || t == packets.TypeUnsubAck {
			near = packets.TopicFilterInvalid
		}
	case packets.UnspecifiedError:
		near = packets.UnspecifiedError
	}
	if near.AllowedIn(t) {
		return near
	}
	if packets.ImplementationSpecificError.AllowedIn(t) {
		return packets.ImplementationSpecificError
	}
	return packets.PacketIdentifierNotFound // the only error code of PUBREL and PUBCOMP
}

// AllowCodes replaces each code by its AllowedCode.
func AllowCodes(codes []packets.ReasonCode, t packets.Type) {
	for i, code := range codes {
		codes[i] = AllowedCode(code, t)
	}
}
