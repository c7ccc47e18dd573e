          - path: {{prefix}}/{{name}}(/|$)(.*)
            pathType: ImplementationSpecific
            backend:
              service:
                name: {{name}}
                port:
                  name: {{port}}
