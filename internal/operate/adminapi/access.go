package adminapi

import "time"

// Prefix starts all paths of Shoal's own API. Those of comqtt start with /api/v1.
const Prefix = "/api/v2"

// TokenFileName is the name of the file in which the programs store the token that they create.
const TokenFileName = "operator.token"

// Error is the body of a response with a status of 400 or more.
type Error struct {
	Error string `json:"error" doc:"what is wrong, and what to do"`
}

// Caller says who has sent a request.
type Caller struct {
	Name      string `json:"name" doc:"name of the token or the user; empty without credentials"`
	Role      string `json:"role" enum:"none read operate"`
	Users     bool   `json:"users" doc:"whether users can log in with a password"`
	TokenFile string `json:"token_file,omitempty" doc:"where the operator's token is; only told to the same machine"`
}

// Action is an entry of the audit log.
type Action struct {
	Time    time.Time `json:"time"`
	By      string    `json:"by" doc:"name of the token or the user"`
	Address string    `json:"address"`
	Action  string    `json:"action"`
	Details string    `json:"details" doc:"the parameters, without payloads and passwords"`
	Error   string    `json:"error,omitempty" doc:"why the action failed or was refused"`
}

// Actions are the latest actions that were requested from one node.
type Actions struct {
	Items []Action `json:"items" doc:"the newest first"`
}
