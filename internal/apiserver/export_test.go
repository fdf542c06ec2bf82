package apiserver

import (
	"slices"

	"github.com/wherry-project/wherry/internal/apiserver/admission"
)

// Plug adds a plug-in before the validation.
func (s *Server) Plug(p admission.Plugin) {
	at := slices.IndexFunc(s.writer.admit, func(p admission.Plugin) bool { return p.Name == "Validation" })
	s.writer.admit = slices.Insert(s.writer.admit, at, p)
}
