module conclave.invalid/interop/setec-go

go 1.26.6

require github.com/tailscale/setec v0.0.0-20260824224040-f8d7a936837c

require (
	github.com/creachadair/msync v0.8.1 // indirect
	github.com/go-json-experiment/json v0.0.0-20260214004413-d219187c3433 // indirect
	go4.org/mem v0.0.0-20240501181205-ae6ca9944745 // indirect
	golang.org/x/crypto v0.54.0 // indirect
	golang.org/x/exp v0.0.0-20260410095643-746e56fc9e2f // indirect
	golang.org/x/sys v0.47.0 // indirect
	tailscale.com v1.102.3 // indirect
)
