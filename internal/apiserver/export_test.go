package apiserver

import (
	"slices"

	"github.com/wherry-project/wherry/internal/apiserver/admission"
)

// Plug adds a plug-in before the validation.
func (s *Server) Plug(p admission.Plugin) {
	at := slices.IndexFunc(s.admit, func(p admission.Plugin) bool { return p.Name == "Validation" })
	s.admit = slices.Insert(s.admit, at, p)
}
