! Connects Outlive's groups to MPI. Compile this file with the program, after outlive.f90.
module outlive_mpi
  use, intrinsic :: iso_c_binding
  use mpi_f08
  use outlive, only: outlive_peers
  implicit none
  private
  public :: outlive_mpi_peers

  ! For `join`. It takes a communicator of the module mpi_f08, or an integer one of the module mpi.
  interface outlive_mpi_peers
    module procedure peers_of_type, peers_of_integer
  end interface

contains

  type(outlive_peers) function peers_of_type(ranks) result(peers)
    type(MPI_Comm), intent(in) :: ranks
    call MPI_Comm_rank(ranks, peers%rank)
    call MPI_Comm_size(ranks, peers%ranks)
    peers%all_gather = c_funloc(all_gather)
    peers%user = transfer(int(ranks%MPI_VAL, c_intptr_t), c_null_ptr)
  end function

  type(outlive_peers) function peers_of_integer(ranks) result(peers)
    integer, intent(in) :: ranks
    peers = peers_of_type(MPI_Comm(ranks))
  end function

  integer(c_int) function all_gather(user, own, gathered, bytes) result(code) bind(c, name='')
    type(c_ptr), value :: user
    integer(c_int8_t), intent(in) :: own(*)
    integer(c_int8_t), intent(out) :: gathered(*)
    integer(c_size_t), value :: bytes
    type(MPI_Comm) :: ranks
    ranks%MPI_VAL = int(transfer(user, 0_c_intptr_t))
    call MPI_Allgather(own, int(bytes), MPI_BYTE, gathered, int(bytes), MPI_BYTE, ranks, code)
  end function
end module
