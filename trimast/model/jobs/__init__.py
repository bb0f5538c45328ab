"""The definition of a job: its fields, their validation, and the form that the registry stores."""
