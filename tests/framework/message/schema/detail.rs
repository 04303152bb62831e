//! The details of typed errors in a schema.

use blixard_rpc::Status;

use super::named::{StockError, StockService};

/// The schema contains the detail exactly once, so that clients find the type by the name in `Any`.
#[test]
fn the_detail_of_an_error_is_in_the_schema() {
    let text = StockService::descriptor().proto().unwrap();
    let detail = "// Error of a method of the stock.
message StockErrorDetail {
  reserved 1;
  reserved \"lost\";
  oneof kind {
    // The stock has fewer articles than requested.
    //
    // With the code `OUT_OF_RANGE`.
    uint64 too_few = 2;
    // With the code `NOT_FOUND`.
    StockErrorDetail.Unknown unknown = 3 [deprecated = true];
  }
";
    assert_eq!(text.matches(detail).count(), 1, "{text}");
    assert!(!text.contains("OtherErrorDetail"), "{text}");
    let status = Status::from(StockError::TooFew(2));
    assert_eq!(
        status.details()[0].type_url,
        "type.googleapis.com/stock.v1.StockErrorDetail"
    );
}
