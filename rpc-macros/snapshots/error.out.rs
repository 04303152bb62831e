const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    #[::blixard_rpc::message]
    #[proto_name("BankErrorDetail")]
    enum __BankErrorDetail {
        /// The account does not exist.
        ///
        /// With the code `NOT_FOUND`.
        NoAccount { id: u64 },
        #[tag(7)]
        /// With the code `FAILED_PRECONDITION`.
        Broke(u64),
        /// With the code `UNKNOWN`.
        Closed {},
    }
    impl __rpc::ErrorMessage for __BankErrorDetail {
        const TYPE_URL: &'static ::core::primitive::str = "type.googleapis.com/bank.v1.BankErrorDetail";
        fn variant(
            &self,
        ) -> (&'static ::core::primitive::str, &'static ::core::primitive::str) {
            match self {
                Self::NoAccount { .. } => ("NoAccount", "no account {id}"),
                Self::Broke { .. } => ("Broke", "{0} is missing"),
                Self::Closed { .. } => ("Closed", "closed"),
            }
        }
    }
    impl __rpc::Detailed for BankError {
        const PACKAGE: &'static str = "bank.v1";
        fn describe(schema: &mut __rpc::Schema) -> __rpc::String {
            <__BankErrorDetail as __rpc::Message>::describe(schema)
        }
        fn from_status(status: __rpc::Status) -> Self {
            match (
                status.code(),
                <__BankErrorDetail as __rpc::ErrorMessage>::sent_in::<Self>(&status),
            ) {
                (
                    __rpc::Code::NotFound,
                    ::core::option::Option::Some(__BankErrorDetail::NoAccount { id }),
                ) => Self::NoAccount { id },
                (
                    __rpc::Code::FailedPrecondition,
                    ::core::option::Option::Some(__BankErrorDetail::Broke(value)),
                ) => Self::Broke(value),
                (
                    __rpc::Code::Unknown,
                    ::core::option::Option::Some(__BankErrorDetail::Closed {}),
                ) => Self::Closed {},
                _ => Self::Other(::core::convert::Into::into(status)),
            }
        }
    }
    impl ::core::convert::From<BankError> for __rpc::Status {
        fn from(error: BankError) -> Self {
            use __rpc::Otherwise as _;
            let text = ::std::format!("{}", error);
            let (code, printed, detail) = match error {
                BankError::NoAccount { id } => {
                    (
                        __rpc::Code::NotFound,
                        __rpc::Printed::Nothing,
                        __BankErrorDetail::NoAccount { id },
                    )
                }
                BankError::Broke(value) => {
                    (
                        __rpc::Code::FailedPrecondition,
                        __rpc::Printed::Nothing,
                        __BankErrorDetail::Broke(value),
                    )
                }
                BankError::Closed {} => {
                    (
                        __rpc::Code::Unknown,
                        __rpc::Printed::Nothing,
                        __BankErrorDetail::Closed {},
                    )
                }
                BankError::Other(status) => {
                    return <__BankErrorDetail as __rpc::ErrorMessage>::other_status(
                        ::core::convert::Into::into(status),
                    );
                }
            };
            __rpc::ErrorMessage::add_to(&detail, printed.status(code, text))
        }
    }
    impl ::core::convert::From<__rpc::Status> for BankError {
        fn from(status: __rpc::Status) -> Self {
            __rpc::Detailed::from_status(status)
        }
    }
    impl ::core::fmt::Display for BankError {
        fn fmt(&self, __f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
            match self {
                Self::NoAccount { id } => {
                    let _ = &id;
                    ::core::write!(__f, "no account {id}")
                }
                Self::Broke(value) => {
                    let _ = &value;
                    ::core::write!(__f, "{value} is missing")
                }
                Self::Closed {} => ::core::write!(__f, "closed"),
                Self::Other(status) => ::core::fmt::Display::fmt(status, __f),
            }
        }
    }
    impl ::core::error::Error for BankError {
        fn source(
            &self,
        ) -> ::core::option::Option<&(dyn ::core::error::Error + 'static)> {
            match self {
                Self::Other(status) => {
                    use ::core::error::Error as _;
                    status.source()
                }
                _ => ::core::option::Option::None,
            }
        }
    }
};
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl ::core::convert::From<Plain> for __rpc::Status {
        fn from(error: Plain) -> Self {
            let Plain::Other(status) = error;
            ::core::convert::Into::into(status)
        }
    }
    impl ::core::convert::From<__rpc::Status> for Plain {
        fn from(status: __rpc::Status) -> Self {
            Self::Other(::core::convert::Into::into(status))
        }
    }
};
